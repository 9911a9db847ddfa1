# Commands that allow each other host the ports of Swarm; `swarm_ufw_command` runs them.
# tasks/firewall/ufw.yml expects two rules for each host.
swarm_ufw: |
  set -e
  for address in {{ swarm_peers | join(' ') }}; do
    {{ swarm_ufw_command }} allow from $address to any port 2377 proto tcp
    {{ swarm_ufw_command }} allow from $address to any port 4788:4790 proto udp
  done
  for address in {{ swarm_browsers | join(' ') }}; do
    {{ swarm_ufw_command }} allow from $address to any port 2378 proto tcp
  done

# Rules at the head of each chain that filters packets to this host or between links.
swarm_nftables_rules: |
  {% for hook, family, table, chain in swarm_nftables_chains.stdout_lines | map('split') %}
  {% set rule = 'insert rule ' ~ family ~ ' ' ~ table ~ ' ' ~ chain %}
  {% if hook == 'input' %}
  {% for source in swarm_browsers %}
  {{ rule }} ip saddr {{ source }} tcp dport 2378 accept
  {% endfor %}
  {% if swarm_peers %}
  {% set source = 'ip saddr { ' ~ swarm_peers | join(', ') ~ ' }' %}
  {{ rule }} {{ source }} tcp dport 2377 accept
  {{ rule }} {{ source }} udp dport 4788-4790 accept
  {% endif %}
  {% else %}
  {% for link in ['swarm0', 'sw-ing'] %}
  {{ rule }} iifname {{ link }} accept
  {{ rule }} oifname {{ link }} accept
  {% endfor %}
  {% endif %}
  {% endfor %}
