//! etcdctl's formats `simple` and `json`. Its JSON is that of Go's structs: bytes are in base64, and most fields are
//! left out while they are zero.

use super::is_on;
use crate::cli::Settings;
use crate::client::Event;
use crate::output::Output;
use crate::{Result, text};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::ArgMatches;
use rusd_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use rusd_proto::mvccpb::KeyValue;
use std::io::Write;

/// The methods for one format do nothing in the other. Each JSON value is followed by a comma, until `close`.
pub struct Printer {
    pub out: Output,
    is_json: bool,
    is_hex: bool,
    omits_keys: bool,
    is_in_list: bool,
}

impl Printer {
    pub fn new(settings: &Settings, args: &ArgMatches) -> Self {
        Self {
            out: Output::new(),
            is_json: settings.json,
            is_hex: args.get_one("hex").copied().unwrap_or(settings.hex),
            omits_keys: is_on(args, "print-value-only"),
            is_in_list: false,
        }
    }

    /// A line of the simple format.
    pub fn line(&mut self, line: impl ToString) {
        if !self.is_json {
            self.out.line(line.to_string().as_bytes());
        }
    }

    fn stored(&mut self, bytes: &[u8], print: fn(&mut Output, &[u8])) {
        match self.is_hex {
            true => self.line(String::from_iter(
                bytes.iter().map(|byte| format!("\\x{byte:02x}")),
            )),
            false => print(&mut self.out, bytes),
        }
    }

    fn json(&mut self, text: std::fmt::Arguments) {
        if self.is_json {
            // Writing to a Vec cannot fail.
            drop(self.out.buffer.write_fmt(text));
        }
    }

    fn close(&mut self, bracket: &str) {
        if self.is_json {
            self.out.buffer.pop_if(|last| *last == b',');
            self.out.text(bracket);
        }
    }

    /// A field of the JSON format.
    pub fn field<T: std::fmt::Display + Default + PartialEq>(&mut self, name: &str, value: T) {
        if value != T::default() {
            self.json(format_args!("\"{name}\":{value},"));
        }
    }

    fn base64(&mut self, name: &str, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.json(format_args!(
                "\"{name}\":\"{}\",",
                BASE64_STANDARD.encode(bytes)
            ));
        }
    }

    fn open(&mut self, name: &str, header: Option<ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.json(format_args!("{{\"{name}\":{{"));
        self.field("cluster_id", header.cluster_id);
        self.field("member_id", header.member_id);
        self.field("revision", header.revision);
        self.field("raft_term", header.raft_term);
        self.close("},");
    }

    /// Starts a response.
    pub fn begin(&mut self, header: Option<ResponseHeader>) {
        self.open("header", header);
    }

    fn kv(&mut self, kv: &KeyValue) {
        if !self.is_json {
            if !self.omits_keys {
                self.stored(&kv.key, Output::line);
            }
            return self.stored(&kv.value, Output::lines);
        }
        self.out.text("{");
        self.base64("key", &kv.key);
        self.field("create_revision", kv.create_revision);
        self.field("mod_revision", kv.mod_revision);
        self.field("version", kv.version);
        self.base64("value", &kv.value);
        self.field("lease", kv.lease);
        self.close("},");
    }

    pub fn named_kv(&mut self, name: &str, kv: &KeyValue) {
        self.json(format_args!("\"{name}\":"));
        self.kv(kv);
    }

    /// The next element of the list `name`.
    pub fn listed_kv(&mut self, name: &str, kv: &KeyValue) -> Result<()> {
        self.out.flush_if_full()?;
        if !std::mem::replace(&mut self.is_in_list, true) {
            self.json(format_args!("\"{name}\":["));
        }
        self.kv(kv);
        Ok(())
    }

    pub fn end_list(&mut self) {
        if std::mem::take(&mut self.is_in_list) {
            self.close("],");
        }
    }

    /// Ends a response.
    pub fn end(&mut self) -> Result<()> {
        self.close("}\n");
        self.out.flush()
    }

    /// A whole response. It is one write, so those of several watches do not mix.
    pub fn watched(&mut self, response: &WatchResponse, events: &[Event]) -> Result<()> {
        if events.is_empty() && !response.canceled {
            // etcdctl prints this in both formats.
            let revision = response.header.unwrap_or_default().revision;
            self.out.text(&format!("progress notify: {revision}\n"));
        }
        self.open("Header", response.header);
        let (start, end) = if events.is_empty() {
            ("null", ",")
        } else {
            ("[", "],")
        };
        self.json(format_args!("\"Events\":{start}"));
        for event in events {
            self.line(if event.is_delete { "DELETE" } else { "PUT" });
            self.json(format_args!("{{"));
            self.field("type", u8::from(event.is_delete));
            let mut parts = [
                ("kv", Some(&event.kv)),
                ("prev_kv", event.previous.as_ref()),
            ];
            if !self.is_json {
                parts.reverse();
            }
            for (name, kv) in parts {
                kv.inspect(|kv| self.named_kv(name, kv));
            }
            self.close("},");
        }
        self.close(end);
        let (compacted, is_canceled) = (response.compact_revision, response.canceled);
        let reason = text::json(&response.cancel_reason)?;
        self.json(format_args!(
            "\"CompactRevision\":{compacted},\"Canceled\":{is_canceled},"
        ));
        self.json(format_args!(
            "\"Created\":false,\"CancelReason\":{}",
            reason.trim_end()
        ));
        self.end()
    }
}
