# The image of a member: PostgreSQL's official image, or one that builds on it, with Patroni and etcd.
ARG BASE
FROM ${BASE}
RUN command -v apt-get || { echo 'BASE must be an image of Debian such as postgres:17, not of Alpine' >&2; exit 1; }
RUN apt-get update \
    && apt-get install -y --no-install-recommends patroni python3-etcd python3-cryptography etcd-server etcd-client \
    && rm -rf /var/lib/apt/lists/*
# Patroni 3 ignores `synchronous_mode: quorum`, and would lose commits. Later major versions are untested.
RUN python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' && patroni --version | grep -q '^patroni 4\.' \
    || { echo "a member needs Python 3.11 or newer and Patroni 4, but BASE gives $(python3 --version) and" \
        "$(patroni --version); choose an image of Debian 13, such as postgres:17-trixie" >&2; exit 1; }
COPY *.py /opt/member/
# A checkout on Windows has other modes and line ends.
RUN chmod -R 755 /opt/member && sed -i 's/\r$//' /opt/member/member.py \
    && ln -s /opt/member/member.py /usr/local/bin/member && install -d -o postgres -g postgres /var/lib/member
ENV PATRONICTL_CONFIG_FILE=/run/member/patroni.json
ENTRYPOINT ["member"]
CMD ["postgres"]
