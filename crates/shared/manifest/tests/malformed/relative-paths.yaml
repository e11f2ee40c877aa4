apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  workingDir: ./app
  mounts:
    - {target: data, hostPath: {path: ./data}}
    - {target: /b, hostPath: {path: ~/data}}
    - {target: /c, hostPath: ./data}
    - {target: 'C:\data', hostPath: {path: /srv}}
