- name: Check that every drive is mounted
  ansible.builtin.command: mountpoint --quiet {{ item | quote }}
  loop: "{{ lakeport_drives }}"
  changed_when: false
  check_mode: false

- name: Copy the package
  ansible.builtin.copy: {src: "{{ lakeport_package }}", dest: "/var/cache/lakeport.{{ lakeport_package_format }}", mode: "0644"}
  register: lakeport_copied

- name: Look for the installed package
  ansible.builtin.stat: {path: /usr/bin/lakeport}
  register: lakeport_binary

- name: Install the Debian package
  ansible.builtin.command: >-
    apt-get install --yes --reinstall --no-install-recommends -o Dpkg::Options::=--force-confold /var/cache/lakeport.deb
  environment: {DEBIAN_FRONTEND: noninteractive}
  when: lakeport_package_format == "deb" and (lakeport_copied is changed or not lakeport_binary.stat.exists)

# Unlike `dnf install`, this also replaces another build of the same version.
- name: Install the RPM
  ansible.builtin.command: rpm --upgrade --replacepkgs --replacefiles /var/cache/lakeport.rpm
  when: lakeport_package_format == "rpm" and (lakeport_copied is changed or not lakeport_binary.stat.exists)

- name: Give the drives to the service's user
  ansible.builtin.file: {path: "{{ item }}", state: directory, owner: lakeport, group: lakeport, mode: "0750"}
  loop: "{{ lakeport_drives }}"

# A running node loads a new pair by itself.
- name: Distribute the TLS certificate
  when: lakeport_tls_certificate != "" or lakeport_tls_key != ""
  block:
    - name: Check that both files are named
      ansible.builtin.assert: {that: ['lakeport_tls_certificate != ""', 'lakeport_tls_key != ""'], quiet: true}
    - name: Create its folder
      ansible.builtin.file: {path: "{{ lakeport_certs_dir }}", state: directory, group: lakeport, mode: "0750"}
    - name: Copy the key and the certificate
      ansible.builtin.copy: {src: "{{ item.from }}", dest: "{{ lakeport_certs_dir }}/{{ item.to }}", group: lakeport, mode: "0640"}
      loop:
        - {from: "{{ lakeport_tls_key }}", to: private.key}
        - {from: "{{ lakeport_tls_certificate }}", to: public.crt}
      diff: false

- name: Write the configuration
  ansible.builtin.template: {src: lakeport.env.j2, dest: /etc/lakeport/lakeport.env, mode: "0600"}
  diff: false

- name: Create the folder of the unit's additions
  ansible.builtin.file: {path: /etc/systemd/system/lakeport.service.d, state: directory, mode: "0755"}

- name: Tie the service to its drives
  ansible.builtin.copy:
    dest: /etc/systemd/system/lakeport.service.d/drives.conf
    mode: "0644"
    content: |
      [Unit]
      RequiresMountsFor={{ lakeport_drives | join(' ') }}
      [Service]
      ReadWritePaths={{ lakeport_drives | join(' ') }}

- name: Tune the kernel
  when: lakeport_tune_kernel | bool
  block:
    - name: Copy the kernel settings
      ansible.builtin.copy: {src: /usr/share/lakeport/systemd/90-lakeport.conf, remote_src: true, dest: /etc/sysctl.d/, mode: "0644"}
      register: lakeport_sysctl
    - name: Apply them
      ansible.builtin.command: sysctl --load /etc/sysctl.d/90-lakeport.conf
      when: lakeport_sysctl is changed

# A new cluster forms only when all its nodes run, so no node waits here.
- name: Start the service
  ansible.builtin.systemd: {name: lakeport, state: started, enabled: true, daemon_reload: true, no_block: true}
  tags: service

- name: Wait until the node is ready
  ansible.builtin.uri:
    url: "{{ lakeport_scheme }}://localhost:{{ lakeport_port }}/_lakeport/health/ready"
    validate_certs: false
  register: lakeport_ready
  until: lakeport_ready.status == 200
  retries: 60
  delay: 5
  tags: service
