use proto::etcd::{Alarm, Error, NO_LEADER};
use tonic::Status;

#[test]
fn only_the_whole_text_identifies_an_error() {
    let of = |text: &str| Error::of(&Status::unknown(text));
    assert_eq!(of("etcdserver: mvcc: required revision has been compacted"), Some(Error::Compacted));
    assert_eq!(of("etcdserver: too large lease TTL"), Some(Error::Other));
    assert_eq!(of("cannot connect to https://compacted.example"), None);
}

#[test]
fn an_alarm_is_read_as_etcd_writes_it() {
    let alarm = Alarm { member: 3, name: "NOSPACE" };
    assert_eq!(alarm.to_string(), "memberID:3 alarm:NOSPACE ");
    assert_eq!(Alarm::parse(&alarm.to_string()), Some(alarm));
    assert_eq!(Alarm::parse("alarm:CORRUPT "), Some(Alarm { member: 0, name: "CORRUPT" }));
    assert_eq!(Alarm::parse(NO_LEADER), None);
}
