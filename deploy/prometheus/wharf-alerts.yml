# Each alert names what to look at first. `severity: critical` needs somebody now.
#
# Only the leader has the metrics of services and nodes. `max without (instance, role)` and `keep_firing_for`, which Prometheus
# has from version 2.42 on, keep an alert when another server leads.

groups:
  - name: wharf-cluster
    rules:
      - alert: WharfServerDown
        expr: up{job="wharf",role="server"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The server on {{ $labels.instance }} gives no metrics"
          description: "See `wharf cluster status`. After a rotation of the authority, Prometheus needs the new certificate."

      - alert: WharfNoMetrics
        expr: absent(up{job="wharf"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has not found the cluster"
          description: "Its page of service discovery has the reason."

      - alert: WharfNoLeader
        expr: max(wharf_server_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no leader"
          description: "Containers continue to run, and nothing can be changed. Start the servers that are missing; if they are lost, see deploy/guides/recover-from-a-loss.md."

      - alert: WharfQuorumAtRisk
        expr: sum(wharf_server_has_vote) - 1 < floor(max(wharf_raft_voters) / 2) + 1 and max(wharf_raft_voters) > 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The loss of one more server stops all changes"
          description: "`wharf cluster status` shows which server is missing."

      - alert: WharfServerDiskFull
        expr: wharf_server_can_write == 0
        labels: { severity: critical }
        annotations:
          summary: "The server on {{ $labels.instance }} has no room for its log"
          description: "Free some space on its disk. It continues by itself."

      - alert: WharfLogSlow
        expr: histogram_quantile(0.99, rate(wharf_raft_write_seconds_bucket[10m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of the server on {{ $labels.instance }} is slow"
          description: "One of 100 writes takes {{ $value | humanizeDuration }}. Every change waits for it."

      - alert: WharfAuthorityExpires
        expr: min(wharf_authority_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The authority of the cluster expires in {{ $value | humanizeDuration }}"
          description: "`wharf cluster authority rotate` makes another one. Then give its certificate to Prometheus and to container tools."

  - name: wharf-nodes
    rules:
      - alert: WharfNodeNotReady
        expr: max without (instance, role) (wharf_node_ready) == 0
        for: 2m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} is not heard"
          description: "`wharf describe node/{{ $labels.node }}` has the reason."

      - alert: WharfNodeDiskAlmostFull
        expr: wharf_agent_disk_free_bytes / wharf_agent_disk_size_bytes < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: "Images that no service uses are removed by themselves. See what containers write: `wharf_container_storage_bytes`."

      - alert: WharfNetworkProblem
        expr: wharf_agent_network_problems > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Replicas on {{ $labels.instance }} are not reached by everybody ({{ $labels.kind }})"
          description: "`wharf get nodes` has the reason, and what to do."

      - alert: WharfImagePullsFail
        expr: increase(wharf_image_pulls_total{result="failure"}[15m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot pull images"
          description: "`wharf events` has the reason."

  - name: wharf-services
    rules:
      # A service that is being rolled out gets time to start.
      - alert: WharfServiceUnavailable
        expr: >
          max without (instance, role) (wharf_service_replicas_ready == 0 and wharf_service_replicas_wanted > 0)
          unless ignoring (phase) max without (instance, role) (wharf_service_rollout{phase="progressing"})
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No replica of {{ $labels.namespace }}/{{ $labels.service }} takes requests"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` has the reason."

      - alert: WharfServiceDown
        expr: max without (instance, role) (wharf_service_replicas_ready == 0 and wharf_service_replicas_wanted > 0)
        for: 15m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No replica of {{ $labels.namespace }}/{{ $labels.service }} has taken requests for 15 minutes"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` has the reason."

      - alert: WharfServiceDegraded
        expr: max without (instance, role) (wharf_service_replicas_available < wharf_service_replicas_wanted)
        for: 15m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.service }} has {{ $value }} available replicas, fewer than it shall have"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` has the reason."

      - alert: WharfRolloutFailed
        expr: max without (instance, role) (wharf_service_rollout{phase=~"rolled-back|paused"}) == 1
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The last rollout of {{ $labels.namespace }}/{{ $labels.service }} failed"
          description: "It is {{ $labels.phase }}. `wharf rollout status {{ $labels.service }} -n {{ $labels.namespace }}` has the reason; another apply ends this alert."

      - alert: WharfReplicaWithoutNode
        expr: max without (instance, role) (wharf_service_waiting{reason="placement"}) > 0
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No node can take {{ $value }} replicas of {{ $labels.namespace }}/{{ $labels.service }}"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` says what each node lacks."

      # wharf restarts a container that fails again and again every five minutes. A few restarts while something else starts
      # are normal.
      - alert: WharfContainerRestarts
        expr: increase(wharf_container_restarts_total[1h]) > 5 and increase(wharf_container_restarts_total[12m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.service }} restarts again and again"
          description: "Container {{ $labels.container }} of replica {{ $labels.slot }}: `wharf logs {{ $labels.service }} -n {{ $labels.namespace }} --previous`."

      - alert: WharfOutOfMemory
        expr: >
          sum by (namespace, service, container) (increase(wharf_container_exits_total{cause="out_of_memory"}[15m])) > 0
          or sum by (namespace, service, container) (increase(wharf_container_oom_kills_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.service }} ran out of memory"
          description: "Container {{ $labels.container }} needs a higher `resources.memory`, a node with more free memory, or less memory."

      - alert: WharfContainerThrottled
        expr: rate(wharf_container_cpu_throttled_periods_total[10m]) / rate(wharf_container_cpu_periods_total[10m]) > 0.25
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.service }} is slowed down by its processor limit"
          description: "Container {{ $labels.container }} of replica {{ $labels.slot }} is held back in {{ $value | humanizePercentage }} of the time."

  - name: wharf-routes
    rules:
      - alert: WharfCertificateMissing
        expr: max without (instance, role) (wharf_certificate_valid) == 0
        for: 15m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.host }} has no valid certificate"
          description: "`wharf get routes -n {{ $labels.namespace }}` has the reason."

      # Certificates can last only six days, so this depends on the time of the renewal and not on that of the expiry.
      - alert: WharfCertificateNotRenewed
        expr: time() - max without (instance, role) (wharf_certificate_renewal_timestamp_seconds) > 6 * 3600
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The renewal of the certificate of {{ $labels.host }} is overdue"
          description: "`wharf get routes -n {{ $labels.namespace }}` has the reason and the expiry."

      - alert: WharfCertificateExpires
        expr: max without (instance, role) (wharf_certificate_expiry_timestamp_seconds{source="secret"}) - time() < 14 * 86400
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.host }} expires within 14 days"
          description: "Put a new one into its secret; `wharf get routes -n {{ $labels.namespace }}` shows the expiry."

      - alert: WharfProxyNotListening
        expr: wharf_proxy_listening == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The proxy on {{ $labels.instance }} accepts no connections"
          description: "`wharf proxy status` has the reason."

      # The second condition ignores single errors of routes with few requests.
      - alert: WharfRouteErrors
        expr: >
          sum by (namespace, service, host, path) (rate(wharf_route_requests_total{status="5xx"}[5m]))
          / sum by (namespace, service, host, path) (rate(wharf_route_requests_total[5m])) > 0.05
          and sum by (namespace, service, host, path) (increase(wharf_route_requests_total{status="5xx"}[5m])) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.host }}{{ $labels.path }} answers {{ $value | humanizePercentage }} of the requests with 5xx"
          description: "`wharf top routes -n {{ $labels.namespace }}` shows the revision; see `wharf logs {{ $labels.service }} -n {{ $labels.namespace }}`."

  - name: wharf-jobs
    rules:
      - alert: WharfBackupFailed
        expr: max without (instance, role) (wharf_backup_failed) == 1
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The backup task {{ $labels.subject }} has failed or is overdue"
          description: "`wharf backup status` has the reason."

      - alert: WharfJobFailed
        expr: max without (instance, role) (wharf_job_last_run_failed) == 1
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The last run of job {{ $labels.namespace }}/{{ $labels.service }} failed or has an unknown result"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` has the reason; a successful run ends this alert."

      # This also finds runs that hang, find no node or are skipped. The hour is for runs that take longer than their interval.
      - alert: WharfJobOverdue
        expr: time() - max without (instance, role) (wharf_job_success_due_timestamp_seconds) > 3600
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.service }} has not succeeded for two scheduled times"
          description: "`wharf describe {{ $labels.service }} -n {{ $labels.namespace }}` shows its runs and what it waits for."
