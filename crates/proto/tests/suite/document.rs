use proto::json::Document;

#[test]
fn all_kinds_of_values_are_read() {
    let text = r#"{"a":[1,-2,1.5,true,null,"x"],"b":{}}"#;
    let Document(value) = serde_json::from_str(text).expect("JSON");
    assert_eq!(value.to_string(), text);
}

#[test]
fn the_token_of_serde_json_is_a_key_like_others() {
    let text = r#"{"$serde_json::private::RawValue":"[1]"}"#;
    let Document(value) = serde_json::from_str(text).expect("JSON");
    assert_eq!(value["$serde_json::private::RawValue"], "[1]");
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    assert!(serde_json::from_str::<Document>(&deep).is_err());
}
