ApiVersion: wharf/v1
Kind: Service
Metadata: {name: web}
spec: {image: web:1}
