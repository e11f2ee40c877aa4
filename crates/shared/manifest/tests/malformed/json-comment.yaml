{
  "apiVersion": "wharf/v1", // the version
  "kind": "Service"
}
