apiVersion: wharf/v1
kind: Service
metadata: {name: web, annotations: {"メモ": "日本語 🚀"}, lables: {}}
spec:
  image: app:1
  env: {TITLE: "こんにちは", "名前": x}
  ports: "八十"
