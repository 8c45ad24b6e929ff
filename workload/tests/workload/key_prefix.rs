use batchkv_workload::key_prefix::{KEY_PREFIX_BYTES_MAX, KeyPrefixError};
use batchkv_workload::{
    FormattedKeys, KeyBuf, KeyFormat, KeyPrefix, KeyStyle, Options, RecordKey, Spec,
};
use batchkv_workload::{expected_shares, fingerprint, keys};

fn spec(prefix: Option<&str>) -> Spec {
    let options = Options {
        records: 100,
        key_prefix: prefix.map(|it| it.parse().expect("a prefix")),
        ..Options::default()
    };
    Spec::new(options).expect("a workload")
}

#[test]
fn a_key_is_its_prefix_and_the_plain_key_at_every_length() {
    let mut key = RecordKey::default();
    for prefix_bytes in (0..=KEY_PREFIX_BYTES_MAX).rev() {
        let prefix = "p".repeat(prefix_bytes);
        for style in [KeyStyle::Decimal, KeyStyle::User] {
            let format = KeyFormat::new(style, prefix.parse().ok());
            let mut formatted = FormattedKeys::new(&format);
            for record in [u64::MAX, 100_000_000, 99_999_999, 17, 0] {
                let whole = [prefix.as_bytes(), KeyBuf::new(style, record).as_bytes()].concat();
                key.set(&format, record);
                assert_eq!((key.as_bytes(), key.hash()), (&*whole, keys::hash(&whole)));
                let second = formatted.format([5, record].into_iter())[1];
                assert_eq!(
                    (second.as_bytes(), second.hash()),
                    (&*whole, keys::hash(&whole))
                );
                assert!(whole.len() <= format.key_bytes_max() && !format.is_foreign(&whole));
                let is_short =
                    prefix.is_empty() && style == KeyStyle::Decimal && record < 100_000_000;
                assert_eq!(format.short_word(record).is_some(), is_short);
            }
        }
    }
}

#[test]
fn only_keys_that_a_prefixed_workload_cannot_write_are_foreign() {
    for key in ["0", "b:", "b:x", "b:1:name", "b:user1", "c:1"] {
        assert!(spec(Some("b:")).keys().is_foreign(key.as_bytes()), "{key}");
        assert!(!spec(None).keys().is_foreign(key.as_bytes()), "{key}");
    }
}

#[test]
fn a_prefix_is_printable_text_of_limited_length() {
    let error = |text: &str| text.parse::<KeyPrefix>().err();
    assert_eq!(error("{größe} a/b:"), None);
    assert_eq!(error(""), Some(KeyPrefixError::Length(0)));
    assert_eq!(error(&"ö".repeat(51)), Some(KeyPrefixError::Length(102)));
    assert_eq!(error("a\r\n"), Some(KeyPrefixError::Control('\r')));
}

#[test]
fn the_prefix_is_part_of_the_workload() {
    let (plain, prefixed) = (spec(None), spec(Some("b:")));
    let mut description = plain.description();
    description.push(("key_prefix", "b:".into()));
    assert_eq!(prefixed.description(), description);
    assert!(prefixed.to_string().contains("keys with the prefix 'b:', "));
    assert!((prefixed.record_bytes() - plain.record_bytes() - 2.0).abs() < 1e-9);
    let [one, other] = [&plain, &prefixed].map(|it| fingerprint(it, 1, 0, 1, 1).unwrap());
    assert_ne!(one, other);
    let shares = expected_shares(&prefixed, 2, |key| key.starts_with(b"b:").into());
    assert!(shares.unwrap()[1] > 0.999);
}
