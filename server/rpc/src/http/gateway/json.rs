//! The descriptors of the calls, by which their messages are translated to and from JSON (P-08).

use super::errors::internal;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use rusd_api::Rpc;
use rusd_proto::EtcdError;
use std::sync::LazyLock;

pub use rusd_json::json::{read, write};

/// Made on first use: most servers never need it.
static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(rusd_proto::FILE_DESCRIPTOR_SET).ok());
/// By the number of the call.
static METHODS: LazyLock<[Option<MethodDescriptor>; Rpc::COUNT]> =
    LazyLock::new(|| Rpc::ALL.map(|rpc| find((rpc.service().name(), rpc.name()))));

fn find((service, name): (&str, &str)) -> Option<MethodDescriptor> {
    let service = POOL.as_ref()?.get_service_by_name(service)?;
    service.methods().find(|method| method.name() == name)
}

/// The types of the request and the response of a call.
pub fn method(rpc: Rpc) -> Result<&'static MethodDescriptor, EtcdError> {
    let method = METHODS[rpc as usize].as_ref();
    method.ok_or_else(|| internal(format_args!("{} has no descriptor", rpc.path())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_password_of_the_wrong_type_is_not_repeated() {
        let of = method(Rpc::Authenticate).unwrap().input();
        let error = read(of, br#"{"password":987654}"#).unwrap_err();
        assert_eq!(error.to_string(), "invalid value at line 1 column 18");
    }

    #[test]
    fn nesting_does_not_exhaust_the_stack() {
        let of = method(Rpc::Txn).unwrap().input();
        let known = r#"{"success":[{"request_txn":"#.repeat(10_000);
        assert_eq!(
            read(of.clone(), known.as_bytes()),
            Err(EtcdError::TooManyOps)
        );
        assert!(read(of, r#"{"other":"#.repeat(100_000).as_bytes()).is_err());
    }
}
