//! What client libraries expect of exec, watch, delete and the kubeconfig.
