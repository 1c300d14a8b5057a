//! Users and roles in a snapshot. The `auth` bucket has `authEnabled` and `authRevision`. The `authUsers` and
//! `authRoles` buckets have one record per name.

use base64::{
    Engine as _,
    alphabet::BCRYPT,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use bytes::Bytes;
use prost::Message;
use raftdeck_keys::{Access, Auth, Password, Span, User};

use crate::{
    SnapshotError::{self, Corrupt},
    bolt::{read::File, write::OwnedPair},
    decode,
};

const BASE64: GeneralPurpose = GeneralPurpose::new(&BCRYPT, NO_PAD);

/// The length of a salt in base64.
const SALT_CHARS: usize = 22;

/// The prefix of a hash that only Raftdeck can verify. etcd rejects every password for such a user.
const PBKDF2: &str = "$pbkdf2-raftdeck$";

/// The kinds of access, indexed by their number in etcd.
const ACCESSES: [Access; 3] = [Access::Read, Access::Write, Access::ReadWrite];

#[derive(Message)]
struct StoredUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<StoredOptions>,
}

#[derive(Message)]
struct StoredOptions {
    #[prost(bool, tag = "1")]
    no_password: bool,
}

#[derive(Message)]
struct StoredRole {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<StoredPermission>,
}

#[derive(Message)]
struct StoredPermission {
    #[prost(uint64, tag = "1")]
    access: u64,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    end: Bytes,
}

/// Parses a password hash: a prefix such as `$2a$10$`, followed by the salt and the digest.
fn parse_password(text: &str) -> Option<Password> {
    let decode_parts = |salt_and_digest: &str| {
        let (salt, digest) = salt_and_digest.split_at_checked(SALT_CHARS)?;
        Some((BASE64.decode(salt).ok()?.try_into().ok()?, BASE64.decode(digest).ok()?))
    };
    if let Some(salt_and_digest) = text.strip_prefix(PBKDF2) {
        return decode_parts(salt_and_digest)
            .and_then(|(salt, hash)| Some(Password { salt, hash: hash.try_into().ok()? }));
    }
    // Otherwise we expect bcrypt's format, `$VERSION$COST$` followed by the salt and digest.
    let ["", "2a" | "2b" | "2y", cost, salt_and_digest] = text.splitn(4, '$').collect::<Vec<_>>()[..] else {
        return None;
    };
    let cost = cost.parse().ok().filter(|cost| (4..=31).contains(cost))?;
    let (salt, digest) = decode_parts(salt_and_digest)?;
    Some(Password::of_bcrypt(cost, salt, &digest.try_into().ok()?))
}

/// Formats a password hash for storage. This is the inverse of [`parse_password`].
fn format_password(password: Password) -> String {
    let (prefix, digest) = password
        .bcrypt()
        .map_or((PBKDF2.into(), &password.hash[..]), |(cost, digest)| (format!("$2a${cost:02}$"), digest));
    prefix + &BASE64.encode(password.salt) + &BASE64.encode(digest)
}

/// Reads the users, the roles and the authentication state. Missing buckets count as empty.
pub(crate) fn read(file: &mut File) -> Result<Auth, SnapshotError> {
    let mut auth = Auth::default();
    for (name, value) in file.bucket("auth")?.into_iter().flatten() {
        match &name[..] {
            b"authEnabled" => auth.is_enabled = value != [0][..],
            b"authRevision" => {
                // Cap the revision, to leave headroom against overflow.
                auth.revision = value.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes).min(u64::MAX / 2));
            }
            _ => {}
        }
    }
    for (_, value) in file.bucket("authUsers")?.into_iter().flatten() {
        let user: StoredUser = decode(value)?;
        let has_password = !user.password.is_empty() && !user.options.is_some_and(|options| options.no_password);
        let password = if has_password {
            Some(parse_password(&user.password).ok_or(Corrupt("a password is no hash of bcrypt"))?)
        } else {
            None
        };
        auth.users.insert(user.name, User { password, roles: user.roles.into_iter().collect() });
    }
    for (_, value) in file.bucket("authRoles")?.into_iter().flatten() {
        let StoredRole { name, permissions } = decode(value)?;
        let role = auth.roles.entry(name).or_default();
        for StoredPermission { access, key, end } in permissions {
            let access = *usize::try_from(access)
                .ok()
                .and_then(|access| ACCESSES.get(access))
                .ok_or(Corrupt("a permission is unknown"))?;
            // etcd may list a range twice, in which case it grants both permissions.
            let granted = role.entry(Span { key, end }).or_insert(access);
            *granted = if *granted == access { access } else { Access::ReadWrite };
        }
    }
    if auth.lacks_root() { Err(Corrupt("authentication is enabled, and there is no root")) } else { Ok(auth) }
}

/// Returns the names and rows of the three buckets that store `Auth`.
pub(crate) fn buckets(Auth { is_enabled, revision, users, roles }: Auth) -> [(&'static str, Vec<OwnedPair>); 3] {
    let user = |(name, User { password, roles }): (String, User)| {
        let options = Some(StoredOptions { no_password: password.is_none() });
        let user = StoredUser {
            name: name.clone(),
            password: password.map(format_password).unwrap_or_default(),
            roles: Vec::from_iter(roles),
            options,
        };
        (name.into(), user.encode_to_vec())
    };
    let permission = |(Span { key, end }, access)| StoredPermission {
        access: ACCESSES.iter().take_while(|other| **other != access).count() as u64,
        key,
        end,
    };
    let roles = roles.into_iter().map(|(name, permissions)| {
        (
            name.clone().into(),
            StoredRole { name, permissions: permissions.into_iter().map(permission).collect() }.encode_to_vec(),
        )
    });
    // etcd reserves revision 0 for requests without a user.
    let auth = vec![
        ("authEnabled".into(), vec![is_enabled.into()]),
        ("authRevision".into(), revision.max(1).to_be_bytes().into()),
    ];
    [("auth", auth), ("authUsers", users.into_iter().map(user).collect()), ("authRoles", roles.collect())]
}
