FROM scratch
COPY busybox release /
CMD ["/busybox", "httpd", "-f", "-p", "8080", "-h", "/"]
