# Texts that YAML, or older readers of it, could take for something else; aliases; line ends of Windows.
---
---
apiVersion: wharf/v1
kind: "Service"
metadata:
  name: tricky
  annotations: { time: 12:30, octal: "010", tilde: "~", empty: '' }
spec:
  image: web:1
  env: &env
    COUNTRY: no
    SWITCH: on
    VERSION: "1.10"
    TIME: 12:30
    HEX: "0x10"
    COLON: "a: b"
    HASH: "a #b"
    UNICODE: "grüße ✓ \u0007\u2028"
    SPACES: "  two  "
    TRAILING: "line \nnext"
    FOLDED: >-
      these lines
      are one
    BLOCK: |
      key: value

        indented
    KEEP: "ends twice\n\n"
  command: ["-", "--", "true", "null", "!x", "&x", "*x", "%x", "@x", "[x", "{x", "x,", "#", ""]
  args: []
  sidecars:
    - name: same
      image: web:1
      env: *env
    - name: "123"
      image: "localhost/web"
      user: "0"
...
