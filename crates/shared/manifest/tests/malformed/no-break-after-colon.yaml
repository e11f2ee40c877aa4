# Note : this comment is fine.
apiVersion: wharf/v1
kind: Config
metadata: { name: site }
value: x
