services:
  app:
    image: loaded:1
    command: /busybox httpd -f -p 8080 -h /
    restart: always
    environment:
      DB_PASSWORD: not a real one
    ports: ["8082:8080"]
    volumes:
      - /bin/busybox:/busybox:ro
      - ./title.conf:/title:ro
      - posts:/data
volumes:
  posts:
