lakeport_package_format: "{{ 'rpm' if lakeport_package.endswith('.rpm') else 'deb' }}"
lakeport_port: 9000
lakeport_nodes: "{{ groups['lakeport'] }}"
# PEM files on the Ansible machine, for all nodes or for each host. They are copied to lakeport_certs_dir.
lakeport_tls_certificate: ""
lakeport_tls_key: ""
# A folder on each node with public.crt and private.key, readable by the user lakeport. Empty: plain HTTP.
lakeport_certs_dir: "{{ '/etc/lakeport/certs' if lakeport_tls_certificate or lakeport_tls_key else '' }}"
lakeport_scheme: "{{ 'https' if lakeport_certs_dir else 'http' }}"
# Further variables, such as LAKEPORT_TRUSTED_PROXIES.
lakeport_environment: {}
# Whether to apply the network and page cache settings of docs/operations/tuning.md.
lakeport_tune_kernel: true
