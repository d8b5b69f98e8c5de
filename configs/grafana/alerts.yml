# Alert rules for Prometheus: list this file under `rule_files`. The rules use the metrics of both
# edges and hubs. A hub reports on all its edges, so scraping the hub is enough to watch those.
groups:
  - name: petiole
    rules:
      # A program that is down reports nothing, so this rule uses the targets that have reported
      # before.
      - alert: PetioleDown
        expr: up == 0 and on (job, instance) last_over_time(petiole_healthy[7d])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The program or its machine is down, or Prometheus cannot reach it. Look at its service and its log."
      - alert: PetioleUnhealthy
        expr: petiole_healthy == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not serve all its streams"
          description: "Its /healthz?details=1 says what is wrong, and `status --check` what to do."
      # These two cover all that `status --check` reports, also that without a rule of its own.
      - alert: PetioleSevereProblem
        expr: petiole_condition{severity="severe"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses messages or does not deliver them: {{ $labels.code }}"
          description: "`status --check` names cause and remedy."
      - alert: PetioleProblem
        expr: petiole_condition{severity="warning"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.edge $labels.instance }} has a problem: {{ $labels.code }}"
          description: "`status --check` names causes and remedies."
      - alert: PetioleStreamDown
        expr: petiole_stream_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Stream {{ $labels.stream }} on {{ $labels.instance }} is out of service"
          description: "Its files are damaged. The log says whether it is repaired by itself or needs `storage salvage`."
      - alert: PetioleCopyFailing
        expr: petiole_copy_failing == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream }} on {{ $labels.instance }} does not copy {{ $labels.origin }}"
          description: "`status --check` says why."
      - alert: PetioleNoLeader
        expr: petiole_cluster_leaderless_streams > 0 or petiole_cluster_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} finds no leader for streams of its cluster"
          description: "Start the missing nodes. `hub status` names them."
      - alert: PetioleUnderReplicated
        expr: petiole_cluster_under_replicated_streams > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Streams in the cluster of {{ $labels.instance }} lack a current replica"
          description: "One more failure may stop them. `hub status` names the nodes."
      - alert: PetioleGatewayDown
        expr: petiole_gateway_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach cluster {{ $labels.gateway }}"
          description: "`hub status` shows the reason."
      - alert: PetioleRemoteDown
        expr: petiole_leafnode_remotes_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not reach a nats-server of its remotes"
          description: "`edge status` shows the reason."
      - alert: PetioleStoreFull
        expr: petiole_store_full == 1 or petiole_edge_store_full == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ or $labels.edge $labels.instance }} is full, and messages are refused"
          description: "Make room on it, or delete or purge streams. It goes on by itself."
      - alert: PetioleStoreFillsUp
        expr: predict_linear(petiole_store_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: "Make room on it, or lower the limits of its streams."
      # Whole days even out the opening hours. A hub needs a day of samples first.
      - alert: PetioleHubFillsUp
        expr: predict_linear(petiole_store_free_bytes[3d], 7 * 86400) < 0 and petiole_store_free_bytes offset 1d and on (job, instance) petiole_build_info{program="hub"}
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a week"
          description: "Enlarge it, or limit its streams, as with `nats stream edit SALES --max-age 45d`."
      - alert: PetioleDiskStalls
        expr: petiole_log_stall_seconds > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} does not answer, and nothing is acknowledged"
          description: "Look at the disk and its cable; the kernel's log may name the fault."
      - alert: PetioleEdgeSilent
        expr: petiole_edge_up == 0 unless petiole_edge_closed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.edge }} is not connected"
          description: "Are the machine and its router switched on? It keeps its messages until it is back."
      # This covers all advice of the fleet page, also that without a rule of its own.
      - alert: PetioleEdgeNeedsAttention
        expr: petiole_edge_needs_attention == 1 unless petiole_edge_up == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Edge {{ $labels.edge }} needs attention"
          description: "`hub edges` and the page say what to do. It may send less than --expect demands, or refuse its plan."
      - alert: PetioleEdgesOmitted
        expr: petiole_omitted{kind="edge"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No alert watches {{ $value }} edges of {{ $labels.instance }}"
          description: "Give the scrape job the page's login (basic_auth). With it, 5,000 edges have series."
      - alert: PetioleUpgradeStopped
        expr: petiole_rollout_needs_attention == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The upgrade of edges to {{ $labels.version }} has stopped"
          description: "`hub edges upgrade` says why."
      - alert: PetioleEdgeBehind
        expr: (petiole_export_lag_seconds > 900 unless petiole_export_paused == 1) and on (instance, job, edge) petiole_edge_up == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Messages of {{ $labels.edge }} for {{ $labels.to }} have been waiting for {{ $value | humanizeDuration }}"
          description: "The hub's page says why, and whether it catches up by itself."
      - alert: PetioleBudgetUsedUp
        expr: petiole_edge_budget_used_ratio >= 0.9
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.edge }} has used {{ $value | humanizePercentage }} of its monthly budget"
          description: "Its exports and imports wait, unless they have high priority. `hub edges set --monthly` raises the budget."
      - alert: PetioleImportBehind
        expr: (petiole_import_lag_seconds > 900 unless petiole_import_paused == 1) and on (instance, job, edge) (petiole_edge_up == 1 unless petiole_edge_closed == 1)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.edge }} has lacked messages of {{ $labels.stream }} for {{ $value | humanizeDuration }}"
          description: "`hub edges --import {{ $labels.stream }}` shows how many. Check the edge's line."
      - alert: PetioleImportFailing
        expr: petiole_import_failing == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.edge }} does not import {{ $labels.stream }}"
          description: "`hub edges` and the page say why."
      - alert: PetioleMessagesLost
        expr: petiole_condition{code=~"export_lost|export_damaged|stream_damaged", severity!="note"}
        labels: { severity: critical }
        annotations:
          summary: "{{ or $labels.edge $labels.instance }} has lost messages"
          description: "hub edges show NAME and the page name the cause."
      # Unlike the alert above, this one outlasts `hub ack`.
      - alert: PetioleGapOpen
        expr: petiole_export_open_gaps > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.to }} may lack messages of {{ $labels.edge }}"
          description: "The page's calendar and `hub reconcile --at-hub --from DAY` show the gap. Fill it, or close it with --close."
      # An edge that is switched off just waits. Two days leave room for a rule with daily windows.
      - alert: PetiolePeriodsStuck
        expr: (time() - petiole_export_complete_through_seconds > 2 * 86400 unless on (instance, job, edge, to) petiole_export_paused == 1) and on (instance, job, edge) petiole_edge_up == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.edge }} is linked, but has completed no period of {{ $labels.to }} for {{ $value | humanizeDuration }}"
          description: "`hub reconcile` says what it waits for."
      - alert: PetioleMessagesRefused
        expr: petiole_condition{code="export_refused", severity!="note"}
        labels: { severity: critical }
        annotations:
          summary: "{{ or $labels.edge $labels.instance }} has refused messages"
          description: "The edge had no room for them. Publishers that do not wait for an answer have lost them."
      - alert: PetioleSinkFailing
        expr: petiole_sink_failing == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Sink {{ $labels.sink }} fails at {{ $labels.instance }}"
          description: "`hub status` names cause and remedy. Messages wait in the stream, within its limits."
      - alert: PetioleSinkBehind
        expr: petiole_sink_overdue == 1
        labels: { severity: warning }
        annotations:
          summary: "Sink {{ $labels.sink }} is over five minutes behind"
          description: "Check the load of the destination, and `hub status` at the stream's leader."
      - alert: PetioleSinkGapOrRestore
        expr: petiole_condition{code=~"sink_(gap|repeats|restore|refused|clock)", severity!="note"}
        labels: { severity: critical }
        annotations:
          summary: "A sink of {{ $labels.instance }} has recorded an event: {{ $labels.code }}"
          description: "Its rows may be incomplete or repeated. `hub status` names the sequences."
      - alert: PetioleReadingsUnreadable
        expr: petiole_condition{code="readings_unreadable", severity!="note"}
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.edge $labels.instance }} has readings that its rule cannot read"
          description: "No result has them. hub edges show NAME names the last one and the reason."
      - alert: PetioleClockWrong
        expr: abs(petiole_edge_clock_offset_seconds) > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.edge }} is off by {{ $value | humanizeDuration }}"
          description: "Switch on time synchronisation there."
      - alert: PetioleReloadRefused
        expr: petiole_config_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs with an older configuration"
          description: "`status` names the mistakes in the file."
