//! Changes of entries (RFC 4511, sections 4.6 to 4.8).

use super::ber::{encode_integer, encode_sequence, encode_value};
use super::connection::{LdapResult, NO_SUCH_OBJECT};

const NO_SUCH_ATTRIBUTE: u8 = 16;
const VALUE_EXISTS: u8 = 20;
const UNWILLING: u8 = 53;
const ENTRY_EXISTS: u8 = 68;

/// Active Directory begins its text with this error of Windows if a group lacks the member to remove.
const NOT_A_MEMBER: &str = "00000561";

/// Samba has no code of its own for the removal of a member whose entry was deleted.
const DELETED_MEMBER: &str = "00002035: Unable to find GUID for DN";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryChange {
    pub dn: String,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Add(Vec<Attribute>),
    Modify(Vec<(Modification, Attribute)>),
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Modification {
    Add = 0,
    Delete = 1,
    Replace = 2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    pub name: String,
    pub values: Vec<Vec<u8>>,
}

impl EntryChange {
    /// Returns whether a refusal only says that the change, or one of its [parts](EntryChange::parts), has nothing left to do.
    pub fn is_redundant(&self, refusal: &LdapResult) -> bool {
        match (&self.action, refusal.code) {
            (Action::Add(_), ENTRY_EXISTS) | (Action::Delete, NO_SUCH_OBJECT) => true,
            (Action::Modify(_), NO_SUCH_OBJECT | NO_SUCH_ATTRIBUTE | VALUE_EXISTS | ENTRY_EXISTS) => true,
            (Action::Modify(_), UNWILLING) => {
                [NOT_A_MEMBER, DELETED_MEMBER].iter().any(|start| refusal.text.starts_with(start))
            }
            _ => false,
        }
    }

    /// Splits a modification into one for each added or deleted value. A directory refuses the whole modification if one of
    /// them is redundant. Returns nothing if the change has only one part.
    pub fn parts(&self) -> Vec<Action> {
        let Action::Modify(modifications) = &self.action else { return Vec::new() };
        let mut parts = Vec::new();
        for (kind, Attribute { name, values }) in modifications {
            let part = |values: &[Vec<u8>]| {
                Action::Modify(vec![(*kind, Attribute { name: name.clone(), values: values.to_vec() })])
            };
            match *kind == Modification::Replace || values.is_empty() {
                true => parts.push(part(values)),
                false => parts.extend(values.chunks(1).map(part)),
            }
        }
        if parts.len() > 1 { parts } else { Vec::new() }
    }

    /// Returns the request, and the tag of its answer.
    pub fn encode(&self) -> (Vec<u8>, u8) {
        let request = |tag: u8, list: Vec<Vec<u8>>| {
            (encode_sequence(tag, &[encode_value(4, self.dn.as_bytes()), encode_sequence(0x30, &list)]), tag + 1)
        };
        match &self.action {
            Action::Add(attributes) => request(0x68, attributes.iter().map(Attribute::encode).collect()),
            Action::Modify(modifications) => {
                let encode = |(kind, attribute): &(Modification, Attribute)| {
                    encode_sequence(0x30, &[encode_integer(0x0a, *kind as u32), attribute.encode()])
                };
                request(0x66, modifications.iter().map(encode).collect())
            }
            Action::Delete => (encode_value(0x4a, self.dn.as_bytes()), 0x6b),
        }
    }

    pub(crate) fn replacement(dn: &str, attribute: &str, value: Vec<u8>) -> EntryChange {
        let attribute = Attribute { name: attribute.into(), values: vec![value] };
        EntryChange { dn: dn.into(), action: Action::Modify(vec![(Modification::Replace, attribute)]) }
    }
}

impl Attribute {
    fn encode(&self) -> Vec<u8> {
        let values: Vec<Vec<u8>> = self.values.iter().map(|value| encode_value(4, value)).collect();
        encode_sequence(0x30, &[encode_value(4, self.name.as_bytes()), encode_sequence(0x31, &values)])
    }
}
