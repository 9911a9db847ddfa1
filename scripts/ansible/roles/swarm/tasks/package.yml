# The package brings containerd, rsync, restic, bubblewrap, the unit, kernel modules and sysctls, and
# starts the daemon.
- name: Read the installed version
  # dpkg also knows the version of a package that was removed.
  ansible.builtin.command: dpkg-query --show --showformat ${db:Status-Status},${Version} swarm-orchestrator
  register: swarm_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install another version
  when: swarm_installed.stdout != 'installed,' ~ (swarm_package | basename | split('_'))[1]
  block:
    - name: Copy the package
      ansible.builtin.copy:
        # Ansible itself would look for a relative path beside the playbook.
        src: "{{ [inventory_dir, swarm_package | expanduser] | path_join }}"
        dest: /var/cache/apt/archives/
        mode: "0644"

    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/apt/archives/{{ swarm_package | basename }}
        update_cache: true
        cache_valid_time: 3600
      when: not ansible_check_mode

- name: Install the builder of images
  # The module does not install what a package file recommends.
  ansible.builtin.apt:
    name: buildah
    install_recommends: false
    update_cache: true
    cache_valid_time: 3600
  when: swarm_builds | bool
