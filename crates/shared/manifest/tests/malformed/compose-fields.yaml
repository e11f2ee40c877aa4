apiVersion: wharf/v1
kind: Service
metadata:
  name: web
spec:
  image: web:1
  environment:
    - A=b
  volumes:
    - ./data:/data
  deploy:
    replicas: 3
  restart: always
  healthcheck:
    test: curl localhost
  ports:
    - "8080:80"
  entrypoint: /run
