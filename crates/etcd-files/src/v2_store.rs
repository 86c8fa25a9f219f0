//! The membership as etcd 2 kept it: a tree of nodes, in JSON (PP-29).
//!
//! etcd 3.6 still checks changes of the membership against that tree, and takes it from the message in front of an
//! image. 3.7 passes over it, but may be downgraded.

use rusd_proto::etcdserverpb::Member;
use rusd_state::members::Roster;
use serde_json::{Map, Value, json};

enum Node {
    Leaf(String),
    Directory(Vec<(String, Node)>),
}

pub fn encode(roster: &Roster) -> Vec<u8> {
    let members = roster.members.iter().map(member).collect();
    let removed = roster.removed.iter();
    let removed = removed.map(|id| (id.to_string(), Node::Leaf(String::new())));
    let mut cluster = vec![
        ("members".to_owned(), Node::Directory(members)),
        (
            "removed_members".to_owned(),
            Node::Directory(removed.collect()),
        ),
    ];
    if let Some(version) = roster.cluster_version.clone() {
        cluster.push(("version".to_owned(), Node::Leaf(version)));
    }
    let root = Node::Directory(vec![
        ("0".to_owned(), Node::Directory(cluster)),
        ("1".to_owned(), Node::Directory(Vec::new())),
    ]);
    let store = json!({"Root": root.at("/"), "CurrentIndex": 0, "CurrentVersion": 2});
    store.to_string().into()
}

fn member(member: &Member) -> (String, Node) {
    let leaf = |name: &str, value: Value| (name.to_owned(), Node::Leaf(value.to_string()));
    let mut raft = json!({"peerURLs": member.peer_ur_ls});
    if member.is_learner {
        raft["isLearner"] = true.into();
    }
    let mut leaves = vec![leaf("raftAttributes", raft)];
    if !member.client_ur_ls.is_empty() {
        let published = json!({"name": member.name, "clientURLs": member.client_ur_ls});
        leaves.push(leaf("attributes", published));
    }
    (format!("{:x}", member.id), Node::Directory(leaves))
}

impl Node {
    fn at(self, path: &str) -> Value {
        let below = |(name, node): (String, Node)| {
            let node = node.at(&format!("{}/{name}", path.trim_end_matches('/')));
            (name, node)
        };
        let (value, children): (_, Option<Map<_, _>>) = match self {
            Self::Leaf(value) => (value, None),
            Self::Directory(nodes) => (String::new(), Some(nodes.into_iter().map(below).collect())),
        };
        json!({
            "Path": path,
            "CreatedIndex": 0,
            "ModifiedIndex": 0,
            "ExpireTime": "0001-01-01T00:00:00Z",
            "Value": value,
            "Children": children,
        })
    }
}
