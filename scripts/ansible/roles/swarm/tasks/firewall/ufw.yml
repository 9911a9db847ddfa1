# Swarm itself lets ufw forward the packets of containers.
- name: Look for rules that ufw lacks
  ansible.builtin.shell: "{{ swarm_ufw }}"
  vars: { swarm_ufw_command: ufw --dry-run }
  register: swarm_ufw_tried
  changed_when: false
  check_mode: false

- name: Add the rules to ufw
  ansible.builtin.shell: "{{ swarm_ufw }}"
  vars: { swarm_ufw_command: ufw }
  when: >-
    swarm_ufw_tried.stdout_lines | select('match', 'Skipping adding existing rule$') | length
    < 2 * swarm_peers | length + swarm_browsers | length
