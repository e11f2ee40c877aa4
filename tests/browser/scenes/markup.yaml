# A service whose texts contain HTML and terminal escapes. If a page interprets them, it gets an element with the id
# `injected`.
apiVersion: wharf/v1
kind: Service
metadata:
  name: markup
  namespace: shop
  labels:
    html: '<b id="injected">label</b>'
    bidi: "\u202Ereversed" # Labels cannot contain escapes.
  annotations:
    html: '"><img id="injected" src=x onerror="window.injected=1">'
    escapes: "\e[31mred\e[0m \e]0;title\a \u202Ereversed"
spec:
  image: box:1
  command: [/bin/sh, -c, 'echo "$HTML"; echo -e "\e[31mred line\e[0m \e]0;title\a\e[2J"; sleep 100000']
  env:
    HTML: '</pre></td><script id="injected">window.injected=1</script>'
  stopGrace: 0s
  update: {minReady: 0s}
