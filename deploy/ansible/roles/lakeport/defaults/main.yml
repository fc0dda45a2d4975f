lakeport_port: 9000
lakeport_nodes: "{{ groups['lakeport'] }}"
# A folder on each node with public.crt and private.key, readable by the user lakeport. Empty: plain HTTP.
lakeport_certs_dir: ""
lakeport_scheme: "{{ 'https' if lakeport_certs_dir else 'http' }}"
# Further variables, such as LAKEPORT_TRUSTED_PROXIES.
lakeport_environment: {}
# Whether to apply the network and page cache settings of docs/operations/tuning.md.
lakeport_tune_kernel: true
