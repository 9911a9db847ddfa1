# Makes a swarm of the hosts in the groups `managers` and `workers`:
#   ansible-playbook -i inventory.ini scripts/ansible/site.yml
# A second run changes nothing. Run it again after you added a host.
- name: Install Swarm
  hosts: managers:workers
  become: true
  any_errors_fatal: true
  tasks:
    # The firewall of each host lists the others, and a manager that was left out may have the swarm.
    - name: Refuse a run for some of the hosts
      ansible.builtin.fail:
        msg: "run site.yml without --limit: each host has to know all others"
      when: ansible_play_hosts_all | length < groups.managers | union(groups.workers | default([])) | length

    - name: Install the package
      ansible.builtin.import_role: { name: swarm, tasks_from: package }
    - name: Open the firewall to the other nodes
      ansible.builtin.import_role: { name: swarm, tasks_from: firewall }
    - name: Create the cluster or join it
      ansible.builtin.import_role: { name: swarm, tasks_from: cluster }
