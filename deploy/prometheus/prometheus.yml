# Prometheus configuration for a cluster that follows Leveret's production checklist. List every node as a target.
# alerts.yml relies on the names of both jobs, and on the families of the second.
#
# Create a user, and put its password into the file leveret-password beside this one:
#   leveret ctl add_user prometheus
#   leveret ctl set_user_tags prometheus monitoring
#
# Copy the CA certificate of the nodes to leveret-ca.pem beside this file. For nodes without prometheus.ssl.port, remove
# scheme and tls_config from both jobs, and use port 15692. The password then travels in plain text.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: leveret
    metrics_path: /metrics
    scheme: https
    tls_config: &tls {ca_file: leveret-ca.pem}
    basic_auth: &login {username: prometheus, password_file: leveret-password}
    static_configs:
      - targets: &nodes ["host1:15691", "host2:15691", "host3:15691"]

  # This job has about 17 series per queue, up to 50 more for a queue with work queue settings, three per exchange and
  # five per link. For the sizes and ages of queues, add queue_metrics, which has another 19 per queue.
  - job_name: leveret-queues
    metrics_path: /metrics/detailed
    params:
      family:
        - queue_coarse_metrics
        - queue_consumer_count
        - queue_delivery_metrics
        - queue_removal_metrics
        - queue_replica_metrics
        - queue_work_metrics
        - exchange_metrics
        - stream_consumer_metrics
        - kafka_group_metrics
        - kafka_transaction_metrics
        - link_metrics
    scheme: https
    tls_config: *tls
    basic_auth: *login
    static_configs:
      - targets: *nodes
