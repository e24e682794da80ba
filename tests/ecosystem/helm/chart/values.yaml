greeting: hello
migration: "true"
