version: "3"
services:
  web:
    image: web:1
