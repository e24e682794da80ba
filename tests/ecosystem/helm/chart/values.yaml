greeting: hello
migration: "true"
# A kind that is not served, as in many charts.
rule: {group: apps, resource: deployments}
