# Written by `raft-kv setup`, for the folder /etc/patroni/app-shop.
# Prefix: "/service/"
namespace: "/service/"
etcd3:
  protocol: https
  hosts: ["db.example.com:23790"]
  cacert: /etc/patroni/app-shop/ca.crt
  cert: /etc/patroni/app-shop/client.crt
  key: /etc/patroni/app-shop/client.key
  use_proxies: true
