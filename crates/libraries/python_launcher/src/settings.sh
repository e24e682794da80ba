# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# The namespace's ConfigMap and Secret, which are mounted as a file for each key. What they set reaches the user's command too.
# These functions run in the shell that starts that command, so they may assign only to `_value`.

# Sets `_value` to the key $1, and fails if neither has it. The Secret wins.
setting() {
  for _value in "$_own/secret/$1" "$_own/configmap/$1"; do
    [ -f "$_value" ] && _value=$(cat "$_value") && return
  done
  return 1
}

# The message never quotes a value, because that may hold a password.
invalid_setting() {
  if [ -f "$_own/secret/$1" ]; then _value=Secret; else _value=ConfigMap; fi
  fail "the key $1 of the $_value raftsman-python $2; ask the namespace's administrator to correct it"
}

check_settings() {
  for _value in "$_own"/configmap/* "$_own"/secret/*; do
    case ${_value#"$_own/"} in
      */'*' | */index | */proxy | */no-proxy | */ca.crt | configmap/image) ;;
      secret/image) invalid_setting image 'belongs in the ConfigMap' ;;
      *) invalid_setting "${_value##*/}" 'is not one of index, proxy, no-proxy, ca.crt and image' ;;
    esac
  done
}

# Whether `_value` is a URL.
is_url() {
  case $_value in *[[:space:]\'\"]*) return 1 ;; http://?* | https://?* | socks5://?* | socks5h://?* | file:///?*) return 0 ;; esac
  return 1
}

use_index() {
  is_url || invalid_setting index 'must be a URL such as https://HOST/simple, without spaces or quotes'
  [ "$UV_DEFAULT_INDEX$UV_INDEX_URL" ] && return
  export UV_DEFAULT_INDEX="$_value" PIP_INDEX_URL="${PIP_INDEX_URL-$_value}"
  : >$_own/namespace-index
}

use_proxy() {
  is_url || invalid_setting proxy 'must be a URL such as http://HOST:3128, without spaces or quotes'
  [ "${HTTPS_PROXY+1}${https_proxy+1}${HTTP_PROXY+1}${http_proxy+1}${ALL_PROXY+1}${all_proxy+1}" ] && return
  export HTTPS_PROXY="$_value" https_proxy="$_value" HTTP_PROXY="$_value" http_proxy="$_value"
  setting no-proxy || _value=''
  case $_value in *[[:space:]]*) invalid_setting no-proxy 'must be a list such as HOST,.DOMAIN, without spaces' ;; esac
  [ "${NO_PROXY+1}${no_proxy+1}" ] && return
  _value=${_value:+$_value,}localhost,127.0.0.1,::1,.svc,.cluster.local${KUBERNETES_SERVICE_HOST:+,$KUBERNETES_SERVICE_HOST}
  export NO_PROXY="$_value" no_proxy="$_value"
}

# These variables replace the trusted CAs, so the file has the image's too.
use_ca() {
  case $_value in
    *'-----BEGIN CERTIFICATE-----'*'-----END CERTIFICATE-----'*) ;;
    *) invalid_setting ca.crt 'must hold certificates in PEM format' ;;
  esac
  [ "$SSL_CERT_FILE" ] && [ "$SSL_CERT_FILE" != /etc/ssl/certs/ca-certificates.crt ] && return
  { cat /etc/ssl/certs/ca-certificates.crt || cat /etc/pki/tls/certs/ca-bundle.crt; printf '\n%s\n' "$_value"; } 2>/dev/null >$_own/ca.crt ||
    fail "cannot write $_own/ca.crt"
  _value=$_own/ca.crt
  export SSL_CERT_FILE=$_value REQUESTS_CA_BUNDLE="${REQUESTS_CA_BUNDLE-$_value}" CURL_CA_BUNDLE="${CURL_CA_BUNDLE-$_value}"
  export GIT_SSL_CAINFO="${GIT_SSL_CAINFO-$_value}" PIP_CERT="${PIP_CERT-$_value}"
}

apply_settings() {
  check_settings
  if setting index; then use_index; fi
  if setting proxy; then use_proxy; fi
  if setting ca.crt; then use_ca; fi
}
