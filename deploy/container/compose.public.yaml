# Publishes port 443 for recipients of shares. All other ports stay on this machine's loopback address.
# Pass it as a second --file, after compose.yaml.
services:
  lakeport:
    environment:
      LAKEPORT_PUBLIC_ADDRESS: ":9443"
      LAKEPORT_PUBLIC_CERTS_DIR: /public-certs
      LAKEPORT_DELTA_SHARING_ENDPOINT: https://${PUBLIC_HOST:?set it to the host name that recipients use}
    ports: ["443:9443"]
    volumes:
      - type: bind
        source: ${PUBLIC_CERTS:?set it to the absolute path of a folder with public.crt and private.key that user 10001 can read}
        target: /public-certs
        read_only: true
