apiVersion: 1
providers:
  - {name: Lakeport, folder: Lakeport, type: file, options: {path: /dashboards}}
