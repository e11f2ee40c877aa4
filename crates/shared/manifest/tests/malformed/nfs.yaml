apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  mounts:
    - {target: /a, nfs: {server: nas.lan, path: export}}
    - {target: /b, nfs: {server: nas.lan, path: /export/../etc}}
    - {target: /c, nfs: {server: '', path: /export}}
    - {target: /d, nfs: {server: 'nas.lan,soft', path: /export}}
    - {target: /e, nfs: {server: 'nas.lan:/export', path: /export}}
    - {target: /f, nfs: {server: '[fd00::5]:2049', path: /export}}
    - {target: /g, nfs: {server: nas.lan}}
    - {target: /h, nfs: 'nas.lan:/export'}
    - {target: /i, size: 1Gi, nfs: {server: nas.lan, path: /export}}
    - {target: /j, readOnly: true, nfs: {server: nas.lan, path: /export}}
    - {target: /k, owner: web, nfs: {server: nas.lan, path: /export}}
    - {target: /l, volume: data, nfs: {server: nas.lan, path: /export}}
    - {target: /m, nfs: {addr: nas.lan, device: /export, o: soft}}
    - {target: /n, nfs: {server: nas.lan, path: /dddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddd}}
