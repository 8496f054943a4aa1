# One member with a password. Run `ROOT_PASSWORD=... docker compose up` in this folder.
# To replace the etcd of your own file, see docs/coming-from-etcd.md.
services:
  etcd:
    build:
      context: ../..
      dockerfile: packaging/container/Dockerfile
      target: etcd
    restart: unless-stopped
    environment:
      ETCD_DATA_DIR: /var/lib/etcd
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd:2379
      ETCD_AUTO_COMPACTION_RETENTION: 1h
      ETCD_ROOT_PASSWORD: ${ROOT_PASSWORD:?}
      # For the health check and for `docker compose exec`.
      ETCDCTL_USER: root:${ROOT_PASSWORD:?}
    healthcheck:
      test: ["CMD", "etcdctl", "endpoint", "health"]
    ports:
      - 127.0.0.1:2379:2379
    volumes:
      - data:/var/lib/etcd

volumes:
  data:
