route:
  receiver: people
  group_by: [alertname]
  group_wait: 5s

# Add notification targets here: see `email_configs`, `webhook_configs` and others in Alertmanager's manual.
receivers:
  - name: people
