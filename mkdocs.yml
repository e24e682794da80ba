# The manual as a website: `make site`. See docs/internals/packaging.md#the-manual.
site_name: Raftsman
site_dir: dist/site
strict: true
# Links name files, so that they work from file://.
use_directory_urls: false
theme:
  name: null
  custom_dir: scripts/manual/theme
plugins: []
# They take the navigation from docs/README.md, render and check the pages, and write the search index.
hooks: [scripts/manual/hooks.py]
validation:
  nav:
    omitted_files: warn

extra:
  search:
    # A page's score is multiplied by the weight of the longest prefix of its path.
    weights:
      "": 0.55
      CHANGELOG.md: 0.45
      README.md: 0.75
      SECURITY.md: 0.85
      docs/: 1
      docs/benchmarks.md: 0.75
      docs/internals/: 0.55
      docs/operations/upgrade-notes.md: 0.65
      docs/reference/: 0.8
      docs/reference/cli.md: 0.72
      docs/reference/fields.md: 0.65
      docs/reference/grpc.md: 0.55
      docs/reference/metrics.md: 0.7
      docs/tutorials/: 0.95

    # Neither indexed nor searched.
    stop_words: >-
      a about an and any are as at be been between by can certain could did display do does each every for from get has have how i if in
      into is it its just make me my need of on or our particular please s see should show so some specific t that the their them then there
      these they this to use using want was way we were what when where which who will with would you your

    # What users type, and what the manual calls it. A search also finds the phrases on the right. Inflections need no entry.
    # Stop words are dropped here too.
    synonyms:
      # Running Jobs
      getting started, hello world, first steps, first job, beginner, introduction: quickstart, first script
      terminology, definition, vocabulary, glossary: concepts, terms
      out of memory, oom, oomkilled, oom killed, memory exceeded: out of memory, oom, oomkilled
      ram: memory
      increase, raise, bigger: more
      insufficient: waits, pending
      run container, docker run: job run, run a command
      cores, processor, vcpu: cpu
      cuda, nvidia, graphics card, accelerator: gpu, nvidia
      gpu not found, gpu not detected, no gpu: offers no gpus
      exit status, return code, return value: exit code
      stuck, pending, queued forever, job not starting, never starts, not running, unschedulable: pending, waits, does not run
      hung, frozen, freeze, stalled, stuck: hang, stall
      crash, died: fail
      segfault, sigsegv, core dump: segmentation fault
      job killed, task killed, process killed: oom kill, signal killed
      job status, progress, state of job: job list, job watch, job why
      list jobs, view jobs, running jobs, finished jobs: job list, job history
      submit job, start job, create job, launch job: job run, job submit
      backofflimit, backoff limit: retries
      rerun, resubmit, restart, try again, run again: retry, rerun
      kill job, stop job, abort, terminate: cancel
      stop cronjob, stop cron, disable cronjob, disable cron: pause
      timeout, timed out, time limit, walltime, wall time, deadline, max runtime, activedeadlineseconds: timeout, time limit
      env, env var, envvar, environment variable: environment variable, env
      password, api key, secret: secret, password
      stdout, stderr, print, tail, job output, logging, view logs, check logs: logs
      log level, verbose, debug logging: RUST_LOG, log level
      share data, pass data, shared data: pass files, persistent volume
      working directory, workdir, cwd: working directory, workdir
      node selector, affinity, pin, choose node, run on node: node selector, placement
      cpu limit, memory limit, resource limits, resource requests, resources: cpu and memory limits, request cpus
      artifact, output files, copy files, transfer: results, collect, download, upload
      workflow, dag, pipeline: dag, pipeline, dependencies
      job array, array job, parallel, fan out, many tasks, many jobs: array, sweep
      hyperparameter, hyperparameter search, grid search, tuning: sweep, grid
      distributed training, multi node: gang, several gpus
      pytorch, torch, ddp, deep learning, machine learning: pytorch, torchrun, train
      pip, conda, virtualenv, venv, requirements.txt, libraries: python packages, requirements
      sdk: client library, python executor
      terminal, bash, interactive, exec container: shell, interactive, job exec
      vscode, vs code, ide, pycharm: vs code, editor
      port forward, tunnel, expose port, tensorboard: job forward
      timezone, tz, time zone: time zone, timezone
      missed, skipped: missed, catch up
      trigger, run now, run manually: cron run, manual run
      dst, summer time: daylight saving
      cron, cron job, recurring, periodic, scheduled job: cronjob, cron
      minutes, hourly, daily, weekly, interval: write a schedule
      suspend, pause: pause, suspend
      overlap: concurrent runs
      spot, preemptible: preemption
      fairshare, fair share: fair sharing, share the cluster
      partition, qos: queue
      cost, billing, chargeback: accounting, usage
      docker image, container image, dockerfile: image
      imagepullbackoff, errimagepull, pull error: imagepullbackoff, pull fails
      offline, airgap, air gapped, no internet: air gapped, without a registry, no network
      internet, internet access, outbound: egress, masquerade
      pvc, persistent storage, persistentvolumeclaim, mount: persistent volume, volume
      postgres, mysql, db: postgresql, database
      ui, gui, dashboard, web ui, web interface: web console
      k8s: kubernetes
      migrate, migration, switch: coming from, move
      # Operating a cluster
      setup: set up, install
      faq, help, problem, not working, common errors: troubleshooting, debugging
      server not start, agent not start: daemon does not start
      arm, arm64, raspberry pi: aarch64
      remove raftsman, purge, reset cluster, delete cluster, delete everything: uninstall
      update, new version: upgrade
      downgrade, rollback, roll back: roll back, rollback
      release notes, breaking changes: changelog, upgrade notes
      hardware, system requirements, prerequisites: requirements, sizing
      worker, machine, host: node, machine
      add node, add worker, add machine, new node, scale out, scale up: join a node, add machines, add a node
      master, control plane: server, control plane
      ha, failover, redundancy, fault tolerance: high availability, failover
      node down, node offline, notready, unreachable: not ready, outage
      connection refused, cannot connect: cannot reach, does not start, troubleshooting
      maintenance, cordon, decommission: drain, remove a node
      backup, back up, disaster recovery: backup, back up, restore
      mount directory, mount folder, bind mount, host directory, hostpath: mount volumes, hostpath
      folder: directory
      disk full, no space, no space left, out of disk, out of space, disk space: free space, full cluster, disk pressure
      cleanup, clean up, garbage collection, ttl, purge: cleanup, retire, prune, retention
      notification, notify, email, pagerduty: alert, webhook
      observability, health check: monitoring, health
      tls, ssl, https, x509, cert: certificate, tls
      login, authentication, auth: sign in, login, single sign on
      unauthorized, 401: unauthorized, troubleshooting
      sso, oidc, oauth, ldap, saml, active directory: single sign on, openid connect, oidc
      permission, authorization, forbidden, 403, access denied, permission denied, access control: rbac, permission
      read only access, read only user: view role, default roles
      multi tenancy, multitenancy, tenant: tenant, team, namespace
      non root, without root, unprivileged, without sudo, no root: rootless
      config, settings: configuration, settings
      object storage, minio, bucket: s3
      mac, osx: macos
      performance, throughput, speed, latency, scalability: benchmarks
      slow: stragglers, benchmarks, usage and size
      maximum, max: limit
