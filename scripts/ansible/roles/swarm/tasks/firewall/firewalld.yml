- name: Read the rules of firewalld
  ansible.builtin.command: firewall-cmd --permanent --list-rich-rules
  register: swarm_firewalld_rules
  changed_when: false
  check_mode: false

- name: Read the trusted links
  ansible.builtin.command: firewall-cmd --permanent --zone=trusted --list-interfaces
  register: swarm_firewalld_links
  changed_when: false
  check_mode: false

- name: Add the rules to firewalld
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd', '--permanent'] + swarm_missing | map('regex_replace', '^', '--add-rich-rule=') | list }}"
  register: swarm_firewalld_ports
  when: swarm_missing | length > 0
  vars:
    swarm_allowed:
      - port port="2377" protocol="tcp"
      - port port="4788-4790" protocol="udp"
    swarm_page: port port="2378" protocol="tcp"
    swarm_missing: >-
      {{ (swarm_peers | product(swarm_allowed) | list + swarm_browsers | product([swarm_page]) | list)
      | map('join', '" ') | map('regex_replace', '^(.*)$',
      'rule family="ipv4" source address="\1 accept') | difference(swarm_firewalld_rules.stdout_lines) }}

- name: Let firewalld forward the packets of containers
  ansible.builtin.command: firewall-cmd --permanent --zone=trusted --add-interface=swarm0 --add-interface=sw-ing
  register: swarm_firewalld_trusted
  when: "['swarm0', 'sw-ing'] | difference(swarm_firewalld_links.stdout | split) | length > 0"

- name: Reload firewalld
  ansible.builtin.command: firewall-cmd --reload
  when: swarm_firewalld_ports is changed or swarm_firewalld_trusted is changed
