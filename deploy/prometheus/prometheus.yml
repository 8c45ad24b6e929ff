# A Prometheus for the three servers of docs/operations.md. Put in your own host names.
global: {scrape_interval: 10s, evaluation_interval: 10s}
rule_files: [batchkv-alerts.yml]
scrape_configs:
  - job_name: batchkv
    static_configs: [{targets: ["kv1:9180", "kv2:9180", "kv3:9180"]}]
    ## For servers with TLS and users; the files are beside this one:
    # scheme: https
    # tls_config: {ca_file: ca.pem}
    # authorization: {credentials_file: prometheus.token}
  - job_name: node
    static_configs: [{targets: ["kv1:9100", "kv2:9100", "kv3:9100"]}]
