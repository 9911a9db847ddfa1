# Opens the ports of Swarm to the other hosts of the inventory, in the firewalls that are active: 2377/tcp
# (managers and copies of volumes), 4789/udp (networks), 4788/udp and 4790/udp (encrypted networks). Rules for hosts
# that left the inventory stay until you delete them. Managers also open 2378/tcp (web page) to `swarm_page_sources`.
- name: Tell the other hosts the address of this one
  ansible.builtin.set_fact:
    swarm_peer: "{{ swarm_address }}"

- name: List the addresses of the other hosts
  ansible.builtin.set_fact:
    swarm_peers: "{{ ansible_play_hosts | map('extract', hostvars, 'swarm_peer') | difference([swarm_peer]) | sort }}"
    swarm_browsers: "{{ swarm_page_sources if inventory_hostname in groups.managers else [] }}"

- name: Find the active firewalls
  ansible.builtin.shell: |
    if ufw status | grep -qx 'Status: active'; then echo ufw; fi
    if firewall-cmd --state 2>/dev/null | grep -qx running; then echo firewalld; fi
    if systemctl --quiet is-active nftables; then echo nftables; fi
  register: swarm_firewalls
  changed_when: false
  check_mode: false

- name: Open the active firewalls
  ansible.builtin.include_tasks: firewall/{{ item }}.yml
  loop: "{{ swarm_firewalls.stdout_lines }}"
  when: (swarm_peers + swarm_browsers) | length > 0
