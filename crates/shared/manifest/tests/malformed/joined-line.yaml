apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1﻿apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
