# Named, anonymous and shared volumes, nested data folders, and files of the project.
services:
  db:
    image: postgres
    volumes:
      - db_data:/var/lib/postgresql/data
      - ./init:/docker-entrypoint-initdb.d
      - /scratch
    secrets: [password, { source: stored, target: token, uid: "70", mode: 0440 }]
  app:
    image: app
    volumes:
      - uploads:/uploads
      - ./data:/data
      - ./tls.key:/tls.key:ro
      - ./init/01-users.sh:/users.sh
      - ./empty:/state
      - /srv/media:/media:ro
      - /etc/localtime:/etc/localtime
      - remote:/remote
    tmpfs: ["/run:size=8m,noexec"]
    configs: [{ source: inline, target: /etc/app.conf }]
  web:
    image: nginx
    deploy: { replicas: 2 }
    volumes:
      - uploads:/uploads:ro
      - ./data/public:/public:ro
      - ./nginx:/etc/nginx/conf.d
      - ./missing.conf:/missing.conf
      - { type: bind, source: ./init, target: /kept, x-wharf: { as: secret } }
  backup:
    image: backup
    volumes_from: ["db:ro"]
volumes:
  db_data:
  uploads: { external: true, name: all_uploads }
  remote:
    driver_opts: { type: nfs, o: "addr=nas.test,nfsvers=4,soft", device: ":/export" }
secrets:
  password: { environment: DB_PASSWORD }
  stored: { external: true }
configs:
  inline: { content: "password=${DB_PASSWORD}" }
