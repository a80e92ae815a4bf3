//! Decides which [`Amendments`] a machine applies.
//!
//! They say what root opens, starts and mounts on every machine, and they travel through a store that others may be
//! able to write to. So a machine takes only those that were signed with the group's secret, and are newer than its own.

use serde::{Deserialize, Serialize};

use crate::amendments::Amendments;
use crate::record::{Id, Record, Signature};

/// The group's secret, as far as this module needs it.
pub trait Signer {
    /// The same content always gets the same signature.
    fn sign(&self, content: &Signed<'_>) -> String;

    /// Whether that was made with any of the secrets that this machine accepts.
    fn has_signed(&self, content: &Signed<'_>, signature: &str) -> bool;
}

/// What a signature covers. Its JSON must stay the same in every version, so a new field is left out while it is empty.
#[derive(Serialize)]
pub struct Signed<'a> {
    group: Id,
    revision: u64,
    amendments: &'a Amendments,
}

/// Amendments that are known to come from someone with the secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// Each change raises it, so that an old record cannot bring back what was undone. It is 0 before the first signature.
    pub revision: u64,
    /// What the machine applies.
    pub amendments: Amendments,
}

impl Accepted {
    /// The amendments in a record that needs no proof, since it is from this machine's own disk.
    pub fn of_own(record: &Record) -> Self {
        let revision = record.signature.as_ref().map_or(0, |signature| signature.revision);
        Self { revision, amendments: record.amendments.clone() }
    }

    /// The amendments in a record from the store, if they are signed.
    pub fn of_stored(record: &Record, signer: &impl Signer) -> Option<Self> {
        let signature = record.signature.as_ref()?;
        let claimed = Self::of_own(record);
        signer.has_signed(&claimed.content(record.group), &signature.value).then_some(claimed)
    }

    /// Takes those of this record from the store, if they are signed and newer.
    pub fn update(&mut self, record: &Record, signer: &impl Signer) {
        if let Some(newer) = Self::of_stored(record, signer).filter(|stored| stored.revision > self.revision)
        {
            *self = newer;
        }
    }

    /// This record, with these amendments and their signature.
    pub fn signed_into(&self, record: &Record, signer: &impl Signer) -> Record {
        let signature =
            Signature { revision: self.revision, value: signer.sign(&self.content(record.group)) };
        Record { amendments: self.amendments.clone(), signature: Some(signature), ..record.clone() }
    }

    /// What the primary writes in place of a record that lacks these amendments, or its signature of them. That repairs a
    /// forgery, and follows an upgrade or a new secret.
    ///
    /// A machine that has never seen a signature cannot tell a forgery from what version 0.5 has stored. It signs only
    /// what it has itself, and overwrites nothing else.
    pub fn correction(&self, record: &Record, signer: &impl Signer) -> Option<Record> {
        if self.revision == 0 && self.amendments != record.amendments {
            return None;
        }

        let own = Self { revision: self.revision.max(1), amendments: self.amendments.clone() };
        Some(own.signed_into(record, signer)).filter(|corrected| corrected != record)
    }

    fn content(&self, group: Id) -> Signed<'_> {
        Signed { group, revision: self.revision, amendments: &self.amendments }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It signs with the first secret, and accepts all.
    struct Secrets(&'static [&'static str]);

    fn signature(secret: &str, content: &Signed<'_>) -> String {
        format!("{secret} {:?} {} {:?}", content.group, content.revision, content.amendments)
    }

    impl Signer for Secrets {
        fn sign(&self, content: &Signed<'_>) -> String {
            signature(self.0[0], content)
        }

        fn has_signed(&self, content: &Signed<'_>, found: &str) -> bool {
            self.0.iter().any(|secret| signature(secret, content) == found)
        }
    }

    const OURS: Secrets = Secrets(&["ours"]);

    fn with_port(revision: u64, port: &str) -> Accepted {
        Accepted {
            revision,
            amendments: Amendments { ports: [port.to_owned()].into(), ..Amendments::default() },
        }
    }

    fn record(accepted: &Accepted, signer: &Secrets) -> Record {
        accepted.signed_into(&Record::new(Id(7), Id(1), 2), signer)
    }

    #[test]
    fn the_store_alone_changes_nothing_and_the_primary_repairs_it() {
        let own = with_port(2, "80");
        let forged = with_port(3, "9000");
        let genuine = record(&own, &OURS);

        for stored in [
            Record { signature: None, ..record(&forged, &OURS) },
            Record { amendments: forged.amendments.clone(), ..genuine.clone() },
            Record { amendments: Amendments::default(), signature: None, ..genuine.clone() },
            record(&forged, &Secrets(&["guessed"])),
            record(&with_port(1, "9000"), &OURS),
            Record { group: Id(7), ..forged.signed_into(&Record::new(Id(8), Id(1), 2), &OURS) },
        ] {
            let mut accepted = own.clone();
            accepted.update(&stored, &OURS);

            assert_eq!(accepted, own, "{stored:?}");
            assert_eq!(accepted.correction(&stored, &OURS).as_ref(), Some(&genuine));
        }
        assert_eq!(own.correction(&genuine, &OURS), None);
    }

    #[test]
    fn a_signed_change_is_taken_and_outlasts_its_secret() {
        let changing = Secrets(&["new", "ours"]);
        let stored = record(&with_port(2, "81"), &OURS);
        let mut accepted = with_port(1, "80");
        accepted.update(&stored, &changing);

        let corrected = accepted.correction(&stored, &changing).unwrap();
        assert_eq!(Accepted::of_stored(&corrected, &Secrets(&["new"])), Some(with_port(2, "81")));
    }

    #[test]
    fn what_has_no_signature_is_signed_only_by_a_machine_that_knows_it() {
        let of_0_5 = Record { signature: None, ..record(&with_port(0, "80"), &OURS) };

        assert_eq!(Accepted::default().correction(&of_0_5, &OURS), None);
        assert_eq!(
            Accepted::of_own(&of_0_5).correction(&of_0_5, &OURS),
            Some(record(&with_port(1, "80"), &OURS))
        );
    }
}
