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

/// A length-delimited field.
fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut bytes);
    bytes
}

#[test]
fn strings_and_lists_are_decoded_as_by_prost_itself() {
    let name = |value: &[u8]| field(1, value);
    let mut inputs = vec![
        name(b"\xff"),
        name("é".as_bytes()),
        [name(b"first"), name(b"")].concat(),
        // The name as a number.
        vec![0x08, 0x01, b'a'],
        // A list of variables, of which the second is a number.
        [field(7, &name(b"A")), vec![0x38, 0x00]].concat(),
        [field(7, &name(b"A")), field(7, &name(b"B")), name(b"c")].concat(),
    ];
    inputs.extend([1, 127, 128, 300].map(|length| name(&vec![b'x'; length])));
    for input in inputs {
        for end in 0..=input.len() {
            let bytes = &input[..end];
            let ours = proto::core_v1::Container::decode(bytes).ok();
            let ours = ours.map(|container| (container.name, container.env.into_iter().map(|env| env.name).collect()));
            let reference = k8s_pb::api::core::v1::Container::decode(bytes).ok().map(|container| {
                let names: Vec<String> = container.env.into_iter().map(|env| env.name.unwrap_or_default()).collect();
                (container.name.unwrap_or_default(), names)
            });
            assert_eq!(ours, reference, "{bytes:?}");
        }
    }
}
