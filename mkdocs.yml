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
      "": 0.4
      CHANGELOG.md: 0.3
      README.md: 0.65
      SECURITY.md: 0.8
      docs/: 1
      docs/benchmarks.md: 0.65
      docs/internals/: 0.4
      docs/operations/upgrade-notes.md: 0.5
      docs/reference/: 0.7
      docs/reference/cli.md: 0.6
      docs/reference/fields.md: 0.5
      docs/reference/grpc.md: 0.4
      docs/reference/metrics.md: 0.6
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
      getting started, hello world, first steps, first job, beginner, introduction, local development, local cluster, locally, try out, demo: quickstart, first script
      single node, one node, standalone: one machine, single machine
      overview, design, internals: architecture, concepts
      cheat sheet, cli help, cheatsheet, list commands, options, man page: command line reference, every command
      terminology, definition, vocabulary, glossary: concepts, terms
      out of memory, cannot allocate memory, memoryerror, oom, oomkilled, oom killed, memory exceeded: out of memory, oom, oomkilled
      ram: memory
      increase, raise, bigger: more
      not enough, insufficient: insufficient
      run container, docker run: job run, run a command
      cores, number cores, threads, processor, vcpu: cpu, cpu cores
      cuda, nvidia, tpu, fpga, amd, rocm, graphics card, accelerator: gpu, nvidia
      gpu not found, gpu not detected, no gpu: offers no gpus
      exit status, non zero, nonzero, return code, return value: exit code
      stuck, pending, never scheduled, not scheduled, queued forever, job not starting, never starts, not running, unschedulable: pending, waits, does not run
      hung, frozen, freeze, stalled, stuck: hang, stall
      crash, died: fail
      keeps failing, always fails: why job failed, broken nodes
      multi container: sidecar
      bad, faulty, flaky: broken
      error, failure: fail, error
      remove, delete, destroy: delete, remove
      edit, modify, update: change
      allocate, assign, specify: request, set
      create, generate: add, create
      auto, automatic: automatic, scheduled
      disappear, vanish, gone: disappeared, deleted
      location, stored: where logs are, directory
      job template, job spec, job definition, job file, job script: manifest, sbatch script
      segfault, sigsegv, core dump: segmentation fault
      job killed, task killed, process killed: oom kill, signal killed
      job status, progress, state of job: job list, job watch, job why
      list jobs, view jobs, running jobs, finished jobs: job list, job history
      submit job, start job, create job, launch job: job run, job submit
      backofflimit, backoff limit: retries
      rerun, resubmit, restart, try again, run again: retry, rerun
      kill job, stop job, abort, terminate: cancel
      stop cronjob, stop cron, disable cronjob, disable cron: pause
      timeout, timed out, time limit, wall clock, kill after, stop after, max duration, max time, walltime, wall time, deadline, max runtime, activedeadlineseconds: timeout, time limit
      env, env var, envvar, environment variable: environment variable, env
      api key, api token, access token: token, secret
      password, secret, store credentials, pass credentials: secret, password
      stdout, stderr, print, tail, loki, elasticsearch, fluentd, job output, logging, view logs, check logs: logs
      log level, verbose, debug logging: RUST_LOG, log level
      share data, pass data, shared data: pass files, persistent volume
      working directory, workdir, cwd: working directory, workdir
      node selector, affinity, pin, choose node, run on node: node selector, placement
      cpu limit, memory limit, specify resources, resource limits, resource requests, resources: cpu and memory limits, request cpus
      artifact, output directory, output folder, keep files, fetch output, save output, retrieve, sync code, send code, source code, output files, copy files, transfer: results, collect, download, upload
      failure hook, callback, error handler, exit handler: failure handler, webhook
      yesterday, past runs, reprocess, historical: past dates, backfill
      workflow, dag, pipeline, dbt, nextflow, snakemake, prefect, luigi: dag, pipeline, dependencies
      job array, array job, parallel, bulk, thousands, many tasks, many jobs: array, sweep
      monte carlo, wandb, mlflow, seeds, replicates, experiments, hyperparameter, hyperparameter search, grid search, tuning: sweep, grid
      distributed training, multi node: gang, several gpus
      pytorch, torch, llm, fine tuning, torchrun, horovod, tensorflow, jax, deepspeed, ddp, deep learning, machine learning: pytorch, torchrun, train
      pip, pandas, scipy, conda, mamba, poetry, pipenv, virtualenv, venv, requirements.txt, libraries: python packages, requirements
      sdk, golang, java, javascript, nodejs: client library, python executor
      ray, celery, submitit, distributed python: parallel python, executor
      k9s, lens, terraform, kustomize, gitops, argocd, jenkins, gitlab, github, integration: clients and tools, tested tools
      autocomplete, tab completion, bash completion, zsh: shell completion
      terminal, bash, interactive, exec container: shell, interactive, job exec
      vscode, vs code, ide, pycharm: vs code, editor
      port forward, access port, tunnel, expose port, tensorboard: job forward
      timezone, tz, time zone: time zone, timezone
      missed, skipped: missed, catch up
      trigger, run now, run manually: cron run, manual run
      dst, summer time: daylight saving
      cron, cron job, recurring, periodic, scheduled job, scheduled task, timer: cronjob, cron
      holidays, twice day, hourly, daily, nightly, weekly, monthly, weekend, interval, cron expression, cron format: write a schedule
      suspend, pause: pause, suspend
      overlap: concurrent runs
      spot, preemptible: preemption
      fairshare, fair share: fair sharing, share the cluster
      fifo, first come, jump queue, skip queue: order and preemption, strict
      mpirun, openmpi, mpi4py: mpi, mpiexec
      ipython, colab, jupyterlab, jupyterhub, rstudio: jupyter, notebook
      branch, conditional, skip step: conditions, skipped
      sequence, sequential, serial: job after another, one job time
      continue error, ignore failure: continuing after error, finished
      eta, remaining time, estimate: time left, expected start
      starvation: starved
      network drive, network share, nas, smb, cifs, gpfs, beegfs: shared file system, nfs
      swagger: openapi
      sla: late, alert
      shm: shm, shared memory
      hostname, service discovery: name pods, hostname
      partition, qos: queue
      cost, budget, billing, chargeback, showback, utilization: accounting, usage
      docker image, container image, dockerfile: image
      harbor, ghcr, quay, acr, artifactory, nexus: private registry
      imagepullbackoff, errimagepull, pull access denied, manifest unknown, pull error: imagepullbackoff, pull fails
      offline, airgap, air gapped, no internet: air gapped, without a registry, no network
      internet, internet access, outbound: egress, masquerade
      pvc, attach disk, persistent storage, persistentvolumeclaim, mount: persistent volume, volume
      postgres, mysql, mongodb, db: postgresql, database
      ui, gui, dashboard, web ui, web interface: web console
      k8s: kubernetes
      pbs, qsub, lsf, bsub, sge, htcondor, hpc: slurm
      k3s, k0s, minikube, microk8s, nomad, vs, versus, comparison, alternative: coming from kubernetes, compares kubernetes
      migrate, migration: coming from, move
      # Operating a cluster
      setup, create cluster, new cluster, bootstrap, deploy cluster: set up cluster, install
      autostart, startup, boot: boot, systemd
      faq, help, problem, not working, common errors: troubleshooting, debugging
      server not start, agent not start: daemon does not start
      arm, arm64, raspberry pi: aarch64
      centos, rocky, alma, red hat, rpm, dnf, yum, distribution, distro, operating system: rhel, requirements
      download binary, download raftsman, binary, homebrew, brew: install, executable
      remove raftsman, remove everything, wipe, purge, reset cluster, delete cluster, delete everything: uninstall
      update, new version: upgrade
      downgrade, rollback, roll back: roll back, rollback
      release notes, breaking changes, new features: changelog, upgrade notes
      hardware, minimum ram, minimum memory, footprint, system requirements, prerequisites: requirements, sizing
      worker, machine, host: node, machine
      add node, add worker, add machine, new node, scale out, scale up: join a node, add machines, add a node
      multi node cluster, production, bare metal, on premises: several machines, high availability, install
      database size, etcd size: store size, store alarms
      master, control plane: server, control plane
      ha, failover, redundancy, fault tolerance: high availability, failover
      node down, node offline, notready, unreachable: not ready, outage
      cannot connect, unable connect, cannot reach: cannot connect, cannot reach
      maintenance, cordon, decommission: drain, remove a node
      backup, back up, disaster recovery, export cluster, dump cluster: backup, back up, restore
      mount directory, mount home, mount folder, mount local, local folder, local directory, bind mount, host directory, hostpath: mount volumes, hostpath
      filesystem: file system
      containerd, cri, container runtime: container engine
      version skew, mixed versions: rolling upgrade
      limitations, unsupported, not supported: limits, compatibility, missing
      no leader: quorum
      exclude node, blacklist: cordon, broken nodes
      no route, handshake timeout, connection timed out, connection reset: cannot connect
      invite, onboard, teammate, coworker, user account: add user, colleague
      compliance, audit trail: audit log, security
      subnet, cidr, ip range: address ranges, traffic between nodes
      corrupt database, corruption: corrupt
      forgot, forgotten: lost, locked out
      gcp, gke, eks, azure, iam: cloud access, google cloud
      invalid token, token invalid, bad token: unauthorized, join fails
      too long, too large, too big, too many: maximum, limits
      roadmap, project status: about raftsman, changelog
      price, pricing, open source: license
      folder: directory
      disk full, disk usage, no space, no space left, out of disk, out of space, disk space: free space, full cluster, disk pressure
      cleanup, clean up, garbage collection, ttl, purge: cleanup, retire, prune, retention
      notification, notify, healthchecks, cronitor, email, pagerduty, discord, opsgenie: alert, webhook
      observability, telemetry, health check, datadog, opentelemetry: monitoring, health
      tls, ssl, https, lets encrypt, letsencrypt, x509, cert, self signed: certificate, tls
      custom ca, own ca, corporate ca: private ca
      login, authentication, auth: sign in, login, single sign on
      sso, oidc, oauth, mfa, 2fa, auth0, azure ad, ldap, saml, active directory: single sign on, openid connect, oidc
      permission, authorization, forbidden, 403, access denied, permission denied, access control: rbac, permission
      read only access, read only user: view role, default roles
      multi tenancy, multitenancy, tenant: tenant, team, namespace
      non root, without root, unprivileged, without sudo, no root: rootless
      config, settings: configuration, settings
      object storage, minio, gcs, bucket: s3
      mac, osx: macos
      performance, throughput, speed, latency, scalability: benchmarks
      slow, takes too long: slower, stragglers, benchmarks, usage and size
      maximum, max: limit, maximum
