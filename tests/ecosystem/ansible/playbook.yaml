- hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    files: [small, large]
    here: "{{ lookup('env', 'PWD') }}"
  module_defaults:
    group/kubernetes.core.k8s:
      namespace: "{{ lookup('env', 'NAMESPACE') }}"
  tasks:
    - name: Start a Pod
      kubernetes.core.k8s:
        wait: true
        wait_sleep: 1
        definition:
          apiVersion: v1
          kind: Pod
          metadata: {name: target}
          spec:
            terminationGracePeriodSeconds: 0
            volumes: [{name: scratch, emptyDir: {}}]
            containers:
              - {name: main, image: host, command: [sleep, "900"], volumeMounts: [{name: scratch, mountPath: /scratch}]}
    - name: Copy files into it
      kubernetes.core.k8s_cp: {pod: target, local_path: "{{ here }}/{{ item }}", remote_path: "/scratch/{{ item }}"}
      loop: "{{ files }}"
    - name: Compare their checksums
      kubernetes.core.k8s_exec: {pod: target, command: "sh -c 'cd /scratch && sha256sum {{ files | join(' ') }}'"}
      register: sums
      failed_when: sums.stdout | trim != lookup('file', here + '/sums')
    - name: Delete the Pod
      kubernetes.core.k8s: {kind: Pod, name: target, state: absent, wait: true, wait_sleep: 1}
