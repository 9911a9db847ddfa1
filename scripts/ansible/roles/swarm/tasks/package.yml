# The package brings containerd, rsync, restic, btrfs-progs, the unit, kernel modules and sysctls, and
# starts the daemon.
- name: Refuse an inventory without a version
  ansible.builtin.fail:
    msg: "set swarm_version in the inventory, as in inventory.example.ini"
  when: swarm_version is not defined

- name: Read the installed version
  # dpkg also knows the version of a package that was removed.
  ansible.builtin.command: dpkg-query --show --showformat ${db:Status-Status},${Version} swarm-orchestrator
  register: swarm_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install another version
  when: swarm_installed.stdout != 'installed,' ~ swarm_version | string | replace('-', '~', 1)
  vars:
    swarm_file: swarm-orchestrator_{{ swarm_version }}_{{ swarm_architecture.stdout }}.deb
  block:
    # site.yml would restart all managers at once.
    - name: Leave the nodes of a cluster to upgrade.yml
      when: swarm_installed.stdout is match('installed,') and not swarm_is_upgrade | default(false)
      block:
        - name: Read the state of the node
          ansible.builtin.include_tasks: info.yml
        - name: Refuse a node with another version
          ansible.builtin.fail:
            msg: >-
              this node has version {{ swarm_installed.stdout.split(',')[1] | replace('~', '-', 1) }}, not {{ swarm_version }}:
              set swarm_version to that for site.yml, and change versions with upgrade.yml
          when: swarm_node.LocalNodeState | default('inactive') != 'inactive'

    # As has_unpackaged_containerd in install.sh.
    - name: Look for a containerd that is from no package
      ansible.builtin.shell: systemctl cat containerd.service && ! dpkg-query --search '*/bin/containerd'
      register: swarm_unpackaged
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Refuse to install a second containerd
      ansible.builtin.fail:
        msg: >-
          containerd.service is from no package, so apt would install another containerd:
          set up this host with `swarm node add` or install.sh, which use the existing one
      when: swarm_unpackaged.rc == 0

    - name: Read the architecture
      ansible.builtin.command: dpkg --print-architecture
      register: swarm_architecture
      changed_when: false
      check_mode: false

    - name: Download the package and verify its signature
      ansible.builtin.script:
        cmd: >-
          {{ (role_path ~ '/../../../install.sh') | quote }} --url {{ swarm_release | quote }}
          --version {{ swarm_version | quote }} --download /var/cache/apt/archives
        executable: /bin/sh
      environment:
        SWARM_RELEASE_PUBLIC_KEY: "{{ lookup('ansible.builtin.env', 'SWARM_RELEASE_PUBLIC_KEY') }}"
      when: "'://' in swarm_release"

    - name: Copy the package
      ansible.builtin.copy:
        # Ansible itself would look for a relative path beside the playbook.
        src: "{{ [inventory_dir, swarm_release | expanduser, swarm_file] | path_join }}"
        dest: /var/cache/apt/archives/
        mode: "0644"
      when: "'://' not in swarm_release"

    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/apt/archives/{{ swarm_file }}
        allow_downgrade: "{{ swarm_allow_downgrade }}"
        update_cache: true
        cache_valid_time: 3600
        # Ansible's name for --no-remove.
        fail_on_autoremove: true
      environment:
        # Ubuntu's needrestart would restart other services.
        NEEDRESTART_SUSPEND: "1"
      when: not ansible_check_mode
