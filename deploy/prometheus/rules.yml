# Alerts for Muster, for Prometheus' rule_files. Each says what it means and where to look.
# Scrape each daemon's /metrics with a job of the daemon's name: job "spawn-proxy", "keyrouter", and so on.
groups:
  - name: muster
    rules:
      - alert: MusterDown
        expr: up{job=~"spawn-proxy|keyrouter|(gone|standby)-runner(-.+)?|reception-agent|cluster-node"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} does not respond"
      - alert: MusterReloadRefused
        expr: config_last_reload_ok == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} failed to reload and keeps its previous configuration: /readyz names the invalid line"
      - alert: MusterFilesRunOut
        expr: process_open_fds / process_max_fds > 0.9
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} is about to run out of open files"

  - name: spawn-proxy
    rules:
      - alert: SpawnProxyNodeDown
        expr: spawn_proxy_node_up == 0 unless spawn_proxy_node_maintenance == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node }} is unhealthy or missing from the list, and gets no reads: see spawn-proxy status"
      - alert: SpawnProxyNoNodes
        # Nodes that have died may be in maintenance, or deleted.
        expr: >-
          up{job="spawn-proxy"} == 1
          unless on (job, instance) (spawn_proxy_node_up == 1 unless spawn_proxy_node_maintenance == 1)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no healthy node for reads"
      - alert: SpawnProxyNodeDownInMaintenance
        # reception-agent puts dead nodes into maintenance.
        expr: spawn_proxy_node_up == 0 and spawn_proxy_node_maintenance == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }} is in maintenance and does not respond"
      - alert: SpawnProxyNodeBehind
        expr: spawn_proxy_queue_oldest_seconds > 60
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }} is {{ $value }} seconds behind"
      - alert: SpawnProxyQueueStuck
        expr: spawn_proxy_queue_waiting == 1 and spawn_proxy_queue_pending_updates > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "the queue of {{ $labels.node }} is stalled until the node recovers: see last_error in /queues"
      - alert: SpawnProxyNodeParked
        expr: spawn_proxy_queue_parked == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node }} is parked because its queue filled the log, and lacks writes: sync it, or clone another node to it"
      - alert: SpawnProxyDeadLetters
        expr: spawn_proxy_log_dead_letters > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} writes were never delivered to a node: see /dead-letters"
      - alert: SpawnProxyNodeOutOfSync
        expr: spawn_proxy_node_out_of_sync == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.node }} is out of sync and serves no clients: see /nodes for the reason, and clone another node to it"
      - alert: SpawnProxyNodeNotLetIn
        expr: spawn_proxy_node_trusted == 0 and spawn_proxy_node_up == 1 and spawn_proxy_node_maintenance == 0 and spawn_proxy_node_out_of_sync == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.node }} is healthy, but still in doubt or on probation: see spawn-proxy status"
      - alert: SpawnProxyDivergence
        # Count conflicts, not divergences, because responses that differ only in a timestamp do no harm.
        expr: increase(spawn_proxy_conflicts_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "nodes responded differently to the same write: see /divergences"
      - alert: SpawnProxyTranslationsFilling
        expr: spawn_proxy_node_translations{kind="id"} > on (instance) group_left 0.8 * spawn_proxy_translations_max_ids
        labels: {severity: ticket}
        annotations:
          summary: "the table of ids of {{ $labels.node }} is over 80 % full: raise translate.max-ids"
      - alert: SpawnProxyReadDivergence
        expr: increase(spawn_proxy_read_divergences_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "nodes with the same writes respond differently to reads: see /divergences/reads"
      - alert: SpawnProxyUpdatesRefused
        expr: increase(spawn_proxy_log_refused_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "writes are refused: the log or the disk is full"
      - alert: SpawnProxyNoLeader
        # Only proxies with a log in Redis export this metric. Proxies that share a log have the same nodes.
        expr: max by (job, node) (spawn_proxy_queue_held) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "no proxy leads, so {{ $labels.node }} gets no writes: /readyz says why"
      - alert: SpawnProxyWritesLost
        expr: increase(spawn_proxy_log_lost_total[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: "Redis has lost acknowledged writes: the leader's log lines say which"

  - name: keyrouter
    rules:
      - alert: KeyrouterFileRefused
        expr: keyrouter_services_file_ok == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} failed to reload its services file and keeps the previous one: its log names the invalid lines"
      - alert: KeyrouterNoNodes
        expr: keyrouter_service_nodes == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} knows no node"

  - name: gone-runner
    rules:
      - alert: GoneRunnerNobodyRuns
        # Scrape the runners of each id with a job of its own (gone-runner-mailer), or sum by a label that you give them.
        expr: sum by (job) (gone_runner_lease_held) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "no host runs the command of {{ $labels.job }}"
      - alert: GoneRunnerLosesLease
        expr: increase(gone_runner_losses_total[15m]) > 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} renews its lease too late: the store or the network is slow, or the expiry is too short"
      - alert: GoneRunnerCommandEnds
        # A schedule starts its command again and again.
        expr: increase(gone_runner_child_starts_total[15m]) > 5 unless max_over_time(gone_runner_success_due_timestamp_seconds[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "the command under {{ $labels.instance }} keeps exiting"
      - alert: GoneRunnerScheduleLacksSuccess
        expr: (gone_runner_success_due_timestamp_seconds > 0) < time()
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "a scheduled run of {{ $labels.job }} has failed, was left out, or has not ended before the next was due"

  - name: reception-agent
    rules:
      - alert: ReceptionStoreAway
        expr: reception_agent_stale_watches > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach its store: its lists are stale"
      - alert: ReceptionUnanswered
        expr: increase(reception_agent_unanswered_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "callers of {{ $labels.instance }} get 503, because its store does not respond in time"
      - alert: ReceptionBound
        expr: increase(reception_agent_refused_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} rejects requests because it has reached a limit: its error responses say which"

  - name: cluster-node
    rules:
      - alert: ClusterNoQuorum
        expr: cluster_node_quorum == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not part of a majority"
      - alert: ClusterPeerDown
        expr: cluster_node_peer_up == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}"
      - alert: ClusterMessagesLost
        expr: increase(cluster_node_peer_undelivered_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "messages from {{ $labels.instance }} to {{ $labels.peer }} are lost"
      - alert: ClusterOnChangeFailed
        expr: increase(cluster_node_on_change_failures_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "the on-change command of {{ $labels.instance }} failed: its log says why"
      - alert: ClusterStrangers
        expr: increase(cluster_node_denied_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} rejects connections with a wrong secret: its log has the source address"

  # Scrape the runners of each group with a job of its own (standby-runner-wiki).
  - name: standby-runner
    rules:
      - alert: StandbyNoService
        expr: sum by (job) (standby_runner_service_running) == 0 unless max by (job) (standby_runner_paused) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "no machine runs the service of {{ $labels.job }}: standby-runner status says why"
      - alert: StandbyStillPaused
        expr: max by (job) (standby_runner_paused) == 1
        for: 30m
        labels: {severity: page}
        annotations:
          summary: "the service of {{ $labels.job }} is still paused: standby-runner resume starts it"
      - alert: StandbyCannotLoseMachine
        expr: standby_runner_can_lose_machine == 0 and standby_runner_primary == 1 and standby_runner_paused == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} might not survive the loss of a machine: standby-runner status says why"
      - alert: StandbyUnprotected
        expr: standby_runner_check_failed{check=~"packages_present|accounts_equal|writes_mirrored|files_equal|directories_present|ports_covered|daemons_follow|nothing_undecided"} == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} fails the check {{ $labels.check }}: standby-runner status names the command that fixes it"
      - alert: StandbyServiceHangs
        expr: standby_runner_check_failed{check="service_reads"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the service of {{ $labels.job }} does not read its clients' requests"
      - alert: StandbyTooFewCopies
        expr: standby_runner_standbys_in_sync + 1 < standby_runner_min_copies and standby_runner_primary == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has too few standbys, so its clients get no responses"
      - alert: StandbyNoSpareCopy
        # A group of `setup --alone` is not meant to have one, and so passes that check.
        expr: >-
          standby_runner_standbys_in_sync + 1 == standby_runner_min_copies and standby_runner_primary == 1
          unless on (job, instance) standby_runner_check_failed{check="spare_copy"} == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.job }} cannot lose another machine"
      - alert: StandbyBackupOld
        expr: standby_runner_backup_age_seconds > 900
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the backup {{ $labels.backup }} of {{ $labels.job }} is not current: standby-runner status says why"
      - alert: StandbyBackupDamaged
        expr: standby_runner_backup_damaged == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the backup {{ $labels.backup }} of {{ $labels.job }} is damaged or incomplete: standby-runner status says how"
      - alert: StandbyOutOfSync
        expr: standby_runner_in_sync == 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "the copy at {{ $labels.instance }} is not in sync"
      - alert: StandbyStoreAway
        expr: standby_runner_store_reachable == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach its store, so it cannot lead"
      - alert: StandbyDiskFull
        expr: standby_runner_disk_full == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the disk of {{ $labels.instance }} is full"
      - alert: StandbyCopyDiffered
        expr: increase(standby_runner_differences_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "a standby of {{ $labels.instance }} had files that differed: the log names them"
      - alert: StandbyServiceFails
        expr: sum by (job) (increase(standby_runner_service_failures_total[15m])) > 2
        labels: {severity: ticket}
        annotations:
          summary: "the service of {{ $labels.job }} keeps exiting or failing its check"
