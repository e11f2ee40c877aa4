# Writes 5,000 numbered lines per second: 500 every 100 ms, by the clock.
apiVersion: wharf/v1
kind: Service
metadata: {name: flood, namespace: shop}
spec:
  image: box:1
  command:
    - /bin/busybox
    - awk
    - |
      function now(  line) { getline line <"/proc/uptime"; close("/proc/uptime"); return line + 0 }
      BEGIN {
        began = now()
        for (;;) {
          while (count < (now() - began) * 5000)
            for (i = 0; i < 500; i++) printf "GET /orders?page=2 200 1.2ms agent=\"Mozilla/5.0\" request=%d\n", ++count
          fflush()
          system("sleep 0.05")
        }
      }
  stopGrace: 0s
  update: {minReady: 0s}
