//! Feature gates: etcd's switches for features that are not settled.
//!
//! `--feature-gates=A=true,B=false` switches single gates, `AllAlpha` and `AllBeta` a whole stage; a gate named by
//! itself wins over its stage. Every gate of etcd 3.6 to 3.8 is known here, an unknown one is an error, and one that
//! has nothing to switch here gets a warning.

use std::collections::BTreeMap;
use std::fmt;

use super::choice::choice;
use super::literal::parse_bool;

/// The gate of automatic defragmentation. It is not a [`Gate`], because programs may match that enum exhaustively.
const AUTO_DEFRAG: &str = "AutoDefrag";
/// The gate of lease times across a handover. It is not a [`Gate`] either.
const LEASE_HANDOVER: &str = "LeaseHandover";
/// The gate of etcd 3.8 for a defragmentation that serves meanwhile, as each one does here. It is no [`Gate`].
const NON_BLOCKING_DEFRAG: &str = "NonBlockingDefrag";

choice! {
    /// One feature gate, under etcd's name.
    Gate {
        /// Compare compaction hashes between members.
        CompactHashCheck = "CompactHashCheck",
        /// Renew a lease without waiting for the applied index.
        FastLeaseKeepAlive = "FastLeaseKeepAlive",
        /// Compare the data with other members before serving.
        InitialCorruptCheck = "InitialCorruptCheck",
        /// Write what is left of long leases to the log now and then.
        LeaseCheckpoint = "LeaseCheckpoint",
        /// Keep those checkpoints over restarts, as every cluster since 3.6 does without being asked. Needs the former.
        LeaseCheckpointPersist = "LeaseCheckpointPersist",
        /// Be in one cluster with members of etcd. An addition of rusd, and on unless it is switched off by name.
        MixedCluster = "MixedCluster",
        /// Let lease revocations pass when ordinary proposals are refused for back-pressure.
        PriorityRequest = "PriorityRequest",
        /// Dial other members from the first advertised peer address that is an IP address and not loopback.
        SetMemberLocalAddr = "SetMemberLocalAddr",
        /// Answer health checks with NOT_SERVING while the storage is rewritten.
        StopGrpcServiceOnDefrag = "StopGRPCServiceOnDefrag",
        /// A buffer that bbolt's transactions share.
        TxnModeWriteWithSharedBuffer = "TxnModeWriteWithSharedBuffer",
    }
}

choice! {
    /// How settled a feature is, as the metric `etcd_server_feature_enabled` says it.
    Stage {
        /// Off unless asked for.
        Alpha = "ALPHA",
        /// On unless switched off.
        Beta = "BETA",
    }
}

impl Gate {
    /// How settled its feature is.
    pub fn stage(self) -> Stage {
        match self {
            Gate::FastLeaseKeepAlive | Gate::TxnModeWriteWithSharedBuffer => Stage::Beta,
            _ => Stage::Alpha,
        }
    }

    /// Whether etcd has it too. One that it does not have is switched by its own name alone.
    fn is_of_etcd(self) -> bool {
        self != Gate::MixedCluster
    }

    /// Whether it is on unless something switches it. Members compute the hashes of their compactions anyway, and
    /// comparing them costs nothing beside that.
    fn is_on_by_default(self) -> bool {
        self.stage() == Stage::Beta || self == Gate::CompactHashCheck
    }

    /// Why switching it changes nothing here, if that is so.
    pub(crate) fn without_effect(self) -> Option<&'static str> {
        match self {
            Gate::TxnModeWriteWithSharedBuffer => Some("there is no bbolt file"),
            _ => None,
        }
    }
}

/// The state of all gates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureGates {
    /// The gates that were named, with what they were set to.
    named: BTreeMap<Gate, bool>,
    all_alpha: Option<bool>,
    all_beta: Option<bool>,
    auto_defrag: Option<bool>,
    lease_handover: Option<bool>,
    non_blocking_defrag: Option<bool>,
}

impl FeatureGates {
    /// Reads `A=true,B=false`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut gates = FeatureGates::default();
        for pair in text
            .split(',')
            .map(str::trim)
            .filter(|pair| !pair.is_empty())
        {
            let (name, value) = pair.split_once('=').ok_or_else(|| {
                format!("the feature gate {pair:?} needs a value: {pair}=true or {pair}=false")
            })?;
            let (name, value) = (name.trim(), value.trim());
            let enabled =
                parse_bool(value).map_err(|reason| format!("the feature gate {name}: {reason}"))?;
            match name {
                "AllAlpha" => gates.all_alpha = Some(enabled),
                "AllBeta" => gates.all_beta = Some(enabled),
                AUTO_DEFRAG => gates.auto_defrag = Some(enabled),
                LEASE_HANDOVER => gates.lease_handover = Some(enabled),
                NON_BLOCKING_DEFRAG => gates.non_blocking_defrag = Some(enabled),
                _ => {
                    let gate = Gate::of_word(name)
                        .ok_or_else(|| format!("unknown feature gate {name:?}"))?;
                    gates.named.insert(gate, enabled);
                }
            }
        }
        Ok(gates)
    }

    /// Sets one gate by itself, as the older flags do. Says whether it disagreed with what was already named.
    pub(super) fn name_gate(&mut self, gate: Gate, enabled: bool) -> bool {
        self.named
            .insert(gate, enabled)
            .is_some_and(|before| before != enabled)
    }

    /// Whether the gate is on.
    pub fn enabled(&self, gate: Gate) -> bool {
        if let Some(&enabled) = self.named.get(&gate) {
            return enabled;
        }
        if !gate.is_of_etcd() {
            return true;
        }
        let of_stage = match gate.stage() {
            Stage::Alpha => self.all_alpha,
            Stage::Beta => self.all_beta,
        };
        of_stage.unwrap_or(gate.is_on_by_default())
    }

    /// Whether a member defragments without a request. An addition of rusd, and on unless it is switched off by name.
    pub fn auto_defrag(&self) -> bool {
        self.auto_defrag.unwrap_or(true)
    }

    /// Whether leases keep their remaining time across a handover. It is on unless it is switched off by name.
    pub fn lease_handover(&self) -> bool {
        self.lease_handover.unwrap_or(true)
    }

    /// The gates that were named and change nothing here, each with the reason.
    pub(super) fn without_effect(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let named = self.named.keys();
        let blocks = self.non_blocking_defrag == Some(false);
        named
            .filter_map(|gate| Some((gate.as_str(), gate.without_effect()?)))
            .chain(blocks.then_some((
                NON_BLOCKING_DEFRAG,
                "a defragmentation never blocks requests",
            )))
    }

    /// Every gate of etcd with its stage and state, the two group switches included, as the metric
    /// `etcd_server_feature_enabled` shows them.
    pub fn states(&self) -> Vec<(&'static str, Stage, bool)> {
        let groups = [
            ("AllAlpha", Stage::Alpha, self.all_alpha.unwrap_or(false)),
            ("AllBeta", Stage::Beta, self.all_beta.unwrap_or(false)),
        ];
        groups
            .into_iter()
            .chain(
                Gate::ALL
                    .iter()
                    .filter(|gate| gate.is_of_etcd())
                    .map(|gate| (gate.as_str(), gate.stage(), self.enabled(*gate))),
            )
            .collect()
    }
}

impl fmt::Display for FeatureGates {
    /// What was switched, in the form in which it is given; a group with all its gates.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = [
            ("AllAlpha", self.all_alpha),
            ("AllBeta", self.all_beta),
            (AUTO_DEFRAG, self.auto_defrag),
            (LEASE_HANDOVER, self.lease_handover),
            (NON_BLOCKING_DEFRAG, self.non_blocking_defrag),
        ];
        let groups = groups
            .into_iter()
            .filter_map(|(name, state)| Some((name, state?)));
        let is_switched = |gate: &&Gate| {
            let group = match gate.stage() {
                Stage::Alpha => self.all_alpha,
                Stage::Beta => self.all_beta,
            };
            group.is_some() && gate.is_of_etcd() || self.named.contains_key(gate)
        };
        let gates = Gate::ALL.iter().filter(is_switched);
        let gates = gates.map(|gate| (gate.as_str(), self.enabled(*gate)));
        for (position, (name, enabled)) in groups.chain(gates).enumerate() {
            if position > 0 {
                f.write_str(",")?;
            }
            write!(f, "{name}={enabled}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use super::*;
    use proptest::prelude::*;

    #[test]
    fn f06_every_known_gate_is_accepted_and_an_unknown_one_is_not() {
        for gate in Gate::ALL {
            let gates = FeatureGates::parse(&format!("{}=true", gate.as_str())).unwrap();
            assert!(gates.enabled(*gate));
        }
        assert!(
            FeatureGates::parse("Nope=true")
                .unwrap_err()
                .contains("Nope")
        );
        assert!(
            FeatureGates::parse("LeaseCheckpoint")
                .unwrap_err()
                .contains("needs a value")
        );
        assert!(
            FeatureGates::parse("LeaseCheckpoint=maybe")
                .unwrap_err()
                .contains("LeaseCheckpoint")
        );
    }

    #[test]
    fn f06_a_gate_named_by_itself_wins_over_its_stage() {
        let defaults = FeatureGates::default();
        assert!(
            !defaults.enabled(Gate::LeaseCheckpoint) && defaults.enabled(Gate::FastLeaseKeepAlive)
        );
        assert!(defaults.enabled(Gate::CompactHashCheck));
        let without = FeatureGates::parse("AllAlpha=false").unwrap();
        assert!(!without.enabled(Gate::CompactHashCheck));
        let gates =
            FeatureGates::parse("AllAlpha=true, LeaseCheckpoint=false,AllBeta=false").unwrap();
        assert!(!gates.enabled(Gate::LeaseCheckpoint));
        assert!(gates.enabled(Gate::PriorityRequest));
        assert!(!gates.enabled(Gate::FastLeaseKeepAlive));
        assert_eq!(
            gates.to_string(),
            "AllAlpha=true,AllBeta=false,CompactHashCheck=true,FastLeaseKeepAlive=false,InitialCorruptCheck=true,\
             LeaseCheckpoint=false,LeaseCheckpointPersist=true,PriorityRequest=true,SetMemberLocalAddr=true,\
             StopGRPCServiceOnDefrag=true,TxnModeWriteWithSharedBuffer=false"
        );
    }

    #[test]
    fn automatic_defragmentation_is_switched_off_only_by_name() {
        let groups = FeatureGates::parse("AllAlpha=false,AllBeta=false").unwrap();
        assert!(groups.auto_defrag());
        let named = FeatureGates::parse("AutoDefrag=false").unwrap();
        assert!(!named.auto_defrag());
        assert_eq!(named.to_string(), "AutoDefrag=false");
    }

    #[test]
    fn f06_only_a_blocking_defragmentation_has_no_effect() {
        for (text, warnings) in [
            ("NonBlockingDefrag=true", 0),
            ("NonBlockingDefrag=false", 1),
        ] {
            let gates = FeatureGates::parse(text).unwrap();
            assert_eq!(gates.to_string(), text);
            assert_eq!(gates.without_effect().count(), warnings);
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "[A-Za-z=, ]{0,40}") {
            let _ = FeatureGates::parse(&text);
        }
    }
}
