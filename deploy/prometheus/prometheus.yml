# Prometheus configuration for a Leveret cluster. List every node as a target of both jobs.
# alerts.yml relies on the job name "leveret" and on the families of the second job.
#
# Series with the names of virtual hosts and queues need a login. Create the user, and put its password into the file
# leveret-password beside this one:
#   leveret ctl add_user prometheus
#   leveret ctl set_user_tags prometheus monitoring
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: leveret
    metrics_path: /metrics
    basic_auth: &login {username: prometheus, password_file: leveret-password}
    static_configs:
      - targets: &nodes ["host1:15692", "host2:15692", "host3:15692"]

  # This job has up to nine series per queue, and five per link.
  - job_name: leveret-queues
    metrics_path: /metrics/detailed
    params:
      family: [queue_coarse_metrics, queue_consumer_count, queue_replica_metrics, stream_consumer_metrics, kafka_group_metrics, link_metrics]
    basic_auth: *login
    static_configs:
      - targets: *nodes
