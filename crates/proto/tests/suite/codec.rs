use bytes::Buf;
use prost::Message;

use proto::core_v1::Pod;

fn pod() -> Pod {
    let json = br#"{"metadata":{"name":"a"},"spec":{"containers":[{"name":"b"}]}}"#;
    proto::json::decode(json).unwrap().value
}

#[test]
fn a_buffer_is_decoded_and_consumed_wherever_it_is_split() {
    let bytes = pod().encode_to_vec();
    for at in 0..=bytes.len() {
        let mut buf = bytes[..at].chain(&bytes[at..]);
        assert_eq!(Pod::decode(&mut buf), Ok(pod()), "split at {at}");
        assert!(!buf.has_remaining(), "split at {at}");
    }
}

#[test]
fn an_error_names_the_field() {
    let bytes = pod().encode_to_vec();
    let error = Pod::decode(&bytes[..bytes.len() - 1]).unwrap_err();
    assert_eq!(error.to_string(), "failed to decode Protobuf message: Pod.spec: buffer underflow");
}
