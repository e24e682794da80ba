# Prometheus scrape configuration for the cluster of deploy/docker-compose.yml. Run Prometheus in its network (`deploy_default`,
# unless Compose was given a project name), or replace the targets with your machines.
#
# Servers and agents serve their metrics at --listen-metrics, without TLS or authentication: see docs/operations/monitoring.md.
# Where that is not acceptable, use the commented job instead. It scrapes the API port with a token that can read only /metrics,
# and gets no store or agent metrics. The CA is /var/lib/raftsman/pki/ca.crt on any server.

global:
  scrape_interval: 15s

rule_files:
  - alerts.yml
#  - mixin-rules.yml   # for the Job alerts of the kubernetes-mixin

# alerts.yml recognizes dead servers by the job names raftsman and raftsman-api.
scrape_configs:
  - job_name: raftsman
    static_configs:
      - targets: [server-a:9090, server-b:9090, server-c:9090]

  - job_name: raftsman-agent
    static_configs:
      - targets: [agent-1:9090, agent-2:9090, agent-3:9090]

#  - job_name: raftsman-api
#    scheme: https
#    authorization: {credentials_file: /etc/prometheus/raftsman/monitoring.token}
#    tls_config: {ca_file: /etc/prometheus/raftsman/ca.crt}
#    static_configs:
#      - targets: [server-a:6443, server-b:6443, server-c:6443]
