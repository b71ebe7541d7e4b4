# A proxy that fails over together with its address. See "Bring clients back" in failover.md.
services:
  nginx:
    image: nginx:1.29
    restart: always
    labels: { openebs.failover: 'true' }
    command: nginx -c /nginx -g 'daemon off;'
    ports: ['80:80']
    networks: [proxy]
    configs: [nginx]
  address:
    build:
      dockerfile_inline: |
        FROM debian:13-slim
        RUN apt-get update && apt-get install -y --no-install-recommends keepalived
    restart: always
    command: keepalived --dont-fork --log-console --vrrp --use-file /address
    network_mode: host
    cap_add: [NET_ADMIN]
    tmpfs: [/run]
    configs: [address]
configs:
  nginx:
    content: |
      events {}
      http { server { location / { proxy_pass http://web; } } }
  address:
    content: |
      vrrp_instance proxy {
        interface eth0
        virtual_router_id 52
        virtual_ipaddress {
          10.0.0.100/24
        }
      }
networks:
  proxy: { external: true }
