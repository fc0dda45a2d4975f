# One node with JupyterLab, Prometheus and Grafana, on this machine's loopback address. After `make dist`:
#   LAKEPORT_ROOT_PASSWORD=… docker compose --file deploy/container/compose.yaml up --build
# That password is also JupyterLab's token and the password of Grafana's admin.
name: lakeport

x-build: &build
  context: ../../dist
  dockerfile: ../deploy/container/Containerfile
x-root: &root
  LAKEPORT_ROOT_USER: admin
  LAKEPORT_ROOT_PASSWORD: &password ${LAKEPORT_ROOT_PASSWORD:?set it to a password of at least 8 characters}
x-after-lakeport: &after-lakeport
  lakeport: {condition: service_healthy}

services:
  lakeport:
    build: {<<: *build, target: lakeport}
    command: [server, "/data/d{1...4}", --allow-folders]
    environment: *root
    ports: ["127.0.0.1:9000:9000", "127.0.0.1:9001:9001"]
    volumes: ["data:/data", "keys:/keys", "state:/var/lib/lakeport"]

  jupyter:
    build: {<<: *build, target: jupyter}
    environment:
      <<: *root
      LAKEPORT_URL: http://lakeport:9000
      JUPYTER_TOKEN: *password
    ports: ["127.0.0.1:8888:8888"]
    depends_on: *after-lakeport

  # Writes Prometheus's configuration once, with a token that can read only metrics.
  prometheus-setup:
    build: {<<: *build, target: lakeport}
    entrypoint: [sh, -ec]
    command:
      - |
        test -s /config/prometheus.yml && exit
        printf '%s\n' "$$LAKEPORT_ROOT_USER" "$$LAKEPORT_ROOT_PASSWORD" | lakeport alias set here http://lakeport:9000
        lakeport admin prometheus generate here > /config/new.yml
        echo 'rule_files: [/monitoring/alerts.yml]' >> /config/new.yml
        mv /config/new.yml /config/prometheus.yml
    environment: *root
    volumes: ["config:/config"]
    depends_on: *after-lakeport

  prometheus:
    image: prom/prometheus:v2.53.0
    command: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["config:/config:ro", "../monitoring:/monitoring:ro"]
    depends_on:
      prometheus-setup: {condition: service_completed_successfully}

  grafana:
    image: grafana/grafana:11.3.0
    environment:
      GF_SECURITY_ADMIN_PASSWORD: *password
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/lakeport.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/lakeport.yaml:ro
      - ../monitoring/dashboards:/dashboards:ro
    depends_on: [prometheus]

volumes:
  config:
  data:
  keys:
  state:
