//! The decoders and the diff, with valid, damaged and oversized values.
#![allow(clippy::unwrap_used, missing_docs)]

use ciborium::Value as Cbor;
use prost::encoding::encode_varint;
use rusd_console::decode::{Decoded, Format, TEXT_BYTES_MAX, decode, manifest};
use rusd_console::diff::{Diff, diff};
use serde_json::{Value, json};

fn parsed(decoded: &Decoded) -> Value {
    serde_json::from_str(decoded.text.as_ref().unwrap()).unwrap()
}

fn field(number: u64, parts: &[&[u8]]) -> Vec<u8> {
    let (mut out, bytes) = (Vec::new(), parts.concat());
    encode_varint(number << 3 | 2, &mut out);
    encode_varint(bytes.len() as u64, &mut out);
    [out, bytes].concat()
}

fn number(number: u64, value: i64) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint(number << 3, &mut out);
    encode_varint(value as u64, &mut out);
    out
}

fn stored(kind: &str, object: &[&[u8]]) -> Vec<u8> {
    let of = field(1, &[&field(1, &[b"v1"]), &field(2, &[kind.as_bytes()])]);
    [b"k8s\0".to_vec(), of, field(2, object), field(3, &[])].concat()
}

fn cbor(value: Cbor) -> Vec<u8> {
    let mut out = vec![0xd9, 0xd9, 0xf7];
    ciborium::into_writer(&value, &mut out).unwrap();
    out
}

#[test]
fn each_format_is_recognized() {
    let cases: &[(&[u8], Format)] = &[
        (b"", Format::Empty),
        (b"<b>\x1b\xc3\xa9", Format::Text),
        (b"12", Format::Text),
        (b"{\"a\":", Format::Text),
        (b"{} {}", Format::Text),
        (b" [1]\n", Format::Json),
        (b"\xa1\x01\x02", Format::Cbor),
        (b"\xa1\x01\x02\x03", Format::Binary),
        (b"a\0b", Format::Binary),
        (b"\xff\xfe", Format::Binary),
        (b"k8s:enc:kms:v2:plugin:\xff:", Format::Encrypted),
        (b"k8s:enc:kms:v2:plugin", Format::Text),
    ];
    for (value, format) in cases {
        let decoded = decode(b"", value);
        assert_eq!((decoded.format, decoded.size), (*format, value.len()));
    }
    let encryption = decode(b"", b"k8s:enc:aescbc:v1:key1:\xff").encryption;
    let expected = json!({"provider": "aescbc", "version": "v1", "name": "key1"});
    assert_eq!(json!(encryption), expected);
}

#[test]
fn json_keeps_its_order_digits_and_strings() {
    let value = br#"{"z" :12345678901234567890123.10,"a":[ ],"s":["\\","\"{, ",{}]}"#;
    let expected = r#"{
  "z": 12345678901234567890123.10,
  "a": [],
  "s": [
    "\\",
    "\"{, ",
    {}
  ]
}"#;
    assert_eq!(decode(b"", value).text.unwrap(), expected);
}

#[test]
fn protobuf_of_an_unknown_kind_has_named_metadata_and_numbered_fields() {
    let metadata: [&[u8]; 7] = [
        &field(1, &[b"web"]),
        &field(2, &[]),
        &field(3, &[b"shop"]),
        &field(8, &[&number(1, 86_400), &number(2, 0)]),
        &field(11, &[&field(1, &[b"app"]), &field(2, &[b"web"])]),
        &field(13, &[&field(1, &[b"ReplicaSet"]), &number(6, 1)]),
        &field(17, &[&field(7, &[&field(1, &[br#"{"f:spec":{}}"#])])]),
    ];
    let spec: [&[u8]; 6] = [
        &field(2, &[&field(1, &[b"nginx"])]),
        &field(2, &[&field(1, &[b"proxy"])]),
        &number(4, -1),
        &field(5, &[b"two\nlines"]),
        &field(6, &[b"\xff\xff"]),
        b"\x3d\x01\x01\0\0",
    ];
    let decoded = decode(
        b"",
        &stored("Widget", &[&field(1, &metadata), &field(2, &spec)]),
    );
    let expected = json!({
        "apiVersion": "v1",
        "kind": "Widget",
        "metadata": {
            "name": "web",
            "namespace": "shop",
            "creationTimestamp": "1970-01-02T00:00:00Z",
            "labels": {"app": "web"},
            "ownerReferences": [{"kind": "ReplicaSet", "controller": true}],
            "managedFields": [{"fieldsV1": {"f:spec": {}}}],
        },
        "2": {"2": [{"1": "nginx"}, {"1": "proxy"}], "4": -1, "5": "two\nlines", "6": "//8=", "7": 257},
    });
    assert_eq!(parsed(&decoded), expected);
    let identity =
        json!({"api_version": "v1", "kind": "Widget", "name": "web", "namespace": "shop"});
    assert_eq!(json!(decoded.kubernetes), identity);
    assert_eq!((decoded.format, decoded.secret), (Format::Protobuf, false));
}

fn entry(number: u64, key: &str, value: &[u8]) -> Vec<u8> {
    field(number, &[&field(1, &[key.as_bytes()]), &field(2, &[value])])
}

fn pod(more_spec: &[u8]) -> Vec<u8> {
    let metadata = field(
        1,
        &[
            &field(1, &[b"web"]),
            &field(5, &[b"uid"]),
            &field(8, &[&number(1, 1)]),
            &field(17, &[]),
        ],
    );
    let probe = |at, port: &[&[u8]]| field(at, &[&field(1, &[&field(3, &[&field(1, port)])])]);
    let container: [&[u8]; 6] = [
        &field(1, &[b"on"]),
        &field(5, &[]),
        &field(8, &[&entry(1, "cpu", &field(1, &[b"500m"]))]),
        &probe(10, &[&number(1, 0), &number(2, 80), &field(3, &[])]),
        &probe(11, &[&number(1, 1), &number(2, 0), &field(3, &[b"http"])]),
        &number(16, 0),
    ];
    let volume = field(1, &[&field(1, &[b"tmp"]), &field(2, &[&field(2, &[])])]);
    let spec = field(
        2,
        &[&volume, &field(2, &container), &number(21, 0), more_spec],
    );
    stored("Pod", &[&metadata, &spec])
}

#[test]
fn a_built_in_kind_has_the_names_and_values_of_its_api() {
    let expected = r#"apiVersion: v1
kind: Pod
metadata:
  name: web
spec:
  volumes:
    - name: tmp
      emptyDir: {}
  containers:
    - name: "on"
      resources:
        limits:
          cpu: "500m"
      livenessProbe:
        tcpSocket:
          port: 80
      readinessProbe:
        tcpSocket:
          port: http
  automountServiceAccountToken: false
"#;
    let whole = manifest(&pod(&[])).unwrap();
    assert_eq!((whole.yaml.as_str(), whole.warnings.len()), (expected, 0));
    let shown = parsed(&decode(b"", &pod(&number(999, 7))));
    assert_eq!(shown["spec"]["containers"][0]["name"], "on");
    assert_eq!(shown["spec"]["999"], 7);

    let secret = stored("Secret", &[&entry(2, "password", b"abc")]);
    assert_eq!(parsed(&decode(b"", &secret))["data"]["password"], "abc");
    assert!(
        manifest(&secret)
            .unwrap()
            .yaml
            .ends_with("password: YWJj\n")
    );
    let event = stored(
        "Event",
        &[
            &field(6, &[]),
            &field(10, &[&number(1, 1), &number(2, 5_000)]),
        ],
    );
    let expected =
        json!({"apiVersion": "v1", "kind": "Event", "eventTime": "1970-01-01T00:00:01.000005Z"});
    assert_eq!(parsed(&decode(b"", &event)), expected);
}

#[test]
fn a_manifest_leaves_out_nothing_silently() {
    for (value, reason) in [
        (pod(&number(999, 7)), "spec.999"),
        (pod(&field(3, &[b"\xff"])), "spec.3"),
        (stored("Widget", &[&field(2, &[b"x"])]), "Widget"),
        (stored("Pod", &[b"\xff"]), "raw"),
        (b"k8s:enc:aescbc:v1:key1:\xff".to_vec(), "encrypted"),
        (b"{}".to_vec(), "not a Kubernetes object"),
    ] {
        let error = manifest(&value).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert!(manifest(&pod(&number(999, 0))).unwrap().warnings[0].ends_with("spec.999"));
}

#[test]
fn a_manifest_keeps_strings_and_digits() {
    let json =
        br#"{"kind":"A","apiVersion":"v1","No":[[0.10, null],[],"1e3","a: b\n\u0085",{"<<":""}]}"#;
    let expected = r#"kind: A
apiVersion: v1
"No":
  - - 0.10
    - null
  - []
  - "1e3"
  - "a: b\n\u0085"
  - "<<": ""
"#;
    assert_eq!(manifest(json).unwrap().yaml, expected);
}

#[test]
fn cbor_is_decoded_whole() {
    let bytes = |text: &str| Cbor::Bytes(text.into());
    let scalars = [
        Cbor::Null,
        true.into(),
        (-3).into(),
        1.5.into(),
        f64::NAN.into(),
    ];
    let value = cbor(Cbor::Map(vec![
        (bytes("kind"), bytes("Secret")),
        (bytes("apiVersion"), "v1".into()),
        (bytes("data"), Cbor::Tag(22, bytes("abc").into())),
        (7.into(), Cbor::Array(scalars.into())),
        (bytes("long"), bytes(&"a,".repeat(5000))),
        (bytes("empty"), Cbor::Map(Vec::new())),
    ]));
    let decoded = decode(b"", &value);
    let expected = json!({
        "kind": "Secret", "apiVersion": "v1", "data": "YWJj", "7": [null, true, -3, 1.5, "NaN"],
        "long": "a,".repeat(5000), "empty": {},
    });
    assert_eq!(parsed(&decoded), expected);
    assert!(decoded.secret);
}

#[test]
fn a_secret_is_recognized_by_its_kind_or_its_key() {
    let odd = br#"{"apiVersion":"v1","kind":"Secret","metadata":7}"#;
    assert!(decode(b"", odd).secret);
    assert!(decode(b"", &stored("Secret", &[b"\xff"])).secret);
    assert!(decode(b"/registry/secrets/shop/tls", b"\xff").secret);
    assert!(!decode(b"/registry/pods/shop/secrets", br#"["v1","Secret"]"#).secret);
    assert!(diff(b"", b"", odd).secret);
}

#[test]
fn a_damaged_value_gets_a_note() {
    let tagged = |rest: &[u8]| [b"\xd9\xd9\xf7", rest].concat();
    for (value, reason) in [
        (b"k8s\0\x0a\x7f".to_vec(), "envelope"),
        (
            tagged(b"\x5b\xff\xff\xff\xff\xff\xff\xff\x00"),
            "ends early",
        ),
        (
            tagged(b"\x9b\xff\xff\xff\xff\xff\xff\xff\x00"),
            "ends early",
        ),
        (tagged(b"\x01\x02"), "follow"),
        (tagged(b"\xa1\xa0\x01"), "cannot show"),
        (tagged(&[0x81; 100_000]), "too deeply"),
        (tagged(&[0xc6; 100_000]), "too deeply"),
    ] {
        let decoded = decode(b"", &value);
        assert_eq!(decoded.format, Format::Binary);
        assert!(
            decoded.note.as_ref().unwrap().contains(reason),
            "{decoded:?}"
        );
    }
}

#[test]
fn deep_nesting_is_bounded() {
    let arrays = ["[".repeat(100_000), "]".repeat(100_000)].concat();
    let decoded = decode(b"", arrays.as_bytes());
    assert!(decoded.truncated && decoded.text.unwrap().len() == TEXT_BYTES_MAX);

    let nested = (0..3_000).fold(Vec::new(), |inner, _| field(2, &[&inner]));
    let decoded = decode(b"", &stored("Pod", &[&nested]));
    assert_eq!(decoded.text.unwrap().matches('{').count(), 65);
}

fn shown(diff: &Diff) -> Vec<String> {
    let lines = diff.hunks.iter().flat_map(|hunk| &hunk.lines);
    let show = |line: &rusd_console::diff::Line| {
        let parts = line.parts.iter().map(|part| match part.changed {
            true => format!("<{}>", part.text),
            false => part.text.clone(),
        });
        let numbers = [line.old, line.new].map(Option::unwrap_or_default);
        format!("{} {numbers:?} {}", line.op, parts.collect::<String>())
    };
    lines.map(show).collect()
}

#[test]
fn a_diff_compares_decoded_lines_and_marks_words() {
    let result = diff(b"", br#"{"a":1,"b":2}"#, br#"{"a": 1, "b": 3}"#);
    let expected = [
        "equal [1, 1] {",
        "equal [2, 2]   \"a\": 1,",
        "delete [3, 0]   \"b\": <2>",
        "insert [0, 3]   \"b\": <3>",
        "equal [4, 4] }",
    ];
    assert_eq!(shown(&result), expected);
    assert_eq!(
        (result.added, result.removed, result.truncated),
        (1, 1, false)
    );

    let created = diff(b"", b"", b"\xff\x0a");
    assert_eq!(shown(&created), ["insert [0, 1] 00000000  ff 0a"]);
    let spaced = diff(b"", b"[1]", b"[ 1 ]");
    assert!(!spaced.identical && spaced.hunks.is_empty());
    assert!(diff(b"", b"a", b"a").identical);
}

#[test]
fn a_diff_marks_the_characters_of_a_long_line() {
    let compared = |old: &str, new: &str| shown(&diff(b"", old.as_bytes(), new.as_bytes()));
    let x = "é".repeat(1500);
    let (old, new) = (format!("a\n{x}1{x}2{x}\n"), format!("b\n{x}3{x}{x}\n"));
    let expected = [
        "delete [1, 0] <a>".to_owned(),
        format!("delete [2, 0] {x}<1>{x}<2>{x}"),
        "insert [0, 1] <b>".to_owned(),
        format!("insert [0, 2] {x}<3>{x}{x}"),
    ];
    assert!(compared(&old, &new) == expected);

    // Too much lies between the changes to search it.
    let x = "x".repeat(300_000);
    let expected = [
        format!("delete [1, 0] {x}<1{x}2>{x}"),
        format!("insert [0, 1] {x}<3{x}4>{x}"),
    ];
    assert!(compared(&format!("{x}1{x}2{x}"), &format!("{x}3{x}4{x}")) == expected);
}

#[test]
fn a_large_diff_is_cut() {
    let lines = |prefix| (0..6_000).map(move |it| format!("{prefix}{it}\n"));
    let [old, new] = ["a", "b"].map(|prefix| lines(prefix).collect::<String>());
    let result = diff(b"", old.as_bytes(), new.as_bytes());
    assert_eq!(
        (result.added, result.removed, result.truncated),
        (6_000, 6_000, true)
    );
    assert_eq!(shown(&result).len(), 5_000);
}
