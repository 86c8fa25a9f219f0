//! Compiles the `.proto` files without `protoc`, twice over:
//! the descriptors as they are (for gRPC reflection), and Rust types in which a few
//! sub-messages are replaced by their marshalled bytes. On the wire a `bytes` field and a
//! message field are the same thing, so a stored record is spliced into a reply as it lies
//! in storage, and an event is encoded once however many watch it.

use prost::Message;
use prost_types::field_descriptor_proto::Type;
use std::path::PathBuf;

const FILES: [&str; 9] = [
    "kv.proto",
    "auth.proto",
    "membership.proto",
    "rpc.proto",
    "v3lock.proto",
    "v3election.proto",
    "raft_internal.proto",
    "raft.proto",
    "health.proto",
];

/// (message, field) pairs whose Rust type is the marshalled message.
const MARSHALLED: [(&str, &str); 6] = [
    ("RangeResponse", "kvs"),
    ("PutResponse", "prev_kv"),
    ("DeleteRangeResponse", "prev_kvs"),
    ("WatchResponse", "events"),
    ("Event", "kv"),
    ("Event", "prev_kv"),
];

/// Messages that members also exchange in JSON.
const WITH_JSON: [&str; 4] = [
    "MembershipIntent",
    "MembershipSeat",
    "MembershipStatus",
    "MembershipDecision",
];

/// The services of rusd's own: every `.proto` file in `rusd/`.
fn own_files() -> std::io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir("rusd")? {
        names.push(PathBuf::from(entry?.file_name()));
    }
    names.retain(|name| name.extension().is_some_and(|ending| ending == "proto"));
    names.sort();
    Ok(names)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=etcd");
    println!("cargo:rerun-if-changed=grpc");
    println!("cargo:rerun-if-changed=rusd");
    let mut files: Vec<PathBuf> = FILES.iter().map(PathBuf::from).collect();
    files.extend(own_files()?);
    let mut descriptors = protox::compile(files, ["etcd", "grpc", "rusd"])?;
    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out_dir.join("etcd.fds"), descriptors.encode_to_vec())?;

    let mut replaced = 0;
    for message in descriptors
        .file
        .iter_mut()
        .flat_map(|f| &mut f.message_type)
    {
        for field in &mut message.field {
            if MARSHALLED.contains(&(message.name.as_deref().unwrap_or(""), field.name())) {
                field.set_type(Type::Bytes);
                field.type_name = None;
                replaced += 1;
            }
        }
    }
    assert_eq!(replaced, MARSHALLED.len(), "a marshalled field is misspelt");

    let with_grpc = std::env::var_os("CARGO_FEATURE_GRPC").is_some();
    let json = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
    WITH_JSON
        .iter()
        .fold(tonic_prost_build::configure(), |builder, name| {
            builder.type_attribute(format!(".rusdpb.{name}"), json)
        })
        .build_client(with_grpc)
        .build_server(false)
        .bytes(".")
        .codec_path("crate::codec::CountingCodec")
        .compile_fds(descriptors)?;
    Ok(())
}
