//! The steps shared by all commands that change a user: read the access list, have the leader check the request, send
//! it, and read back the result.

use raftdeck_shared::{
    client::ClientError,
    cluster::check_name,
    plain::plain,
    wire::{self, change_user_request::Change},
};
use raftdeck_text::nearest::nearest;
use serde::Serialize;

use super::{
    access::{AccessList, Account},
    rows::describe_grant,
};
use crate::{
    command::{Condition, Context, Outcome, Preview},
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::Reader,
};

/// A request, with what we read from the cluster in order to plan and preview it.
#[derive(Debug)]
pub struct Facts {
    request: wire::ChangeUserRequest,
    /// `None` if the list could not be read in time. A script then continues without it.
    pub(super) list: Option<AccessList>,
    /// Why the leader would refuse the request, if it was asked.
    refusal: Option<String>,
}

#[derive(Debug)]
pub struct Plan {
    request: wire::ChangeUserRequest,
    /// The user as the preview shows it.
    previewed: Condition<Option<wire::User>>,
}

pub(super) async fn read_list(context: &Context) -> Result<AccessList, Failure> {
    AccessList::read(&Reader::of(&context.target()?)?).await
}

/// Validates a user name. The error does not echo the name, which may be a misplaced secret token.
pub(super) fn check_user_name(name: &str) -> Result<(), Failure> {
    Ok(check_name("user", name).map_err(|_| "expected a user name of 1 to 64 characters: a-z A-Z 0-9 . _ -")?)
}

/// Builds the error for a user that does not exist, with advice on what to do.
pub(super) fn no_user(list: &AccessList, name: &str) -> Failure {
    let advice = match nearest(name, list.names()) {
        _ if list.get(name).is_some_and(|account| account.is_removed) => "; it was removed".to_owned(),
        Some(known) if known == name => {
            ", only a certificate with that name; `user set` adds the user, and `user disable` locks it out".to_owned()
        }
        Some(known) => format!("; did you mean {known:?}?"),
        None => "; `user set` with --role adds one".to_owned(),
    };
    format!("there is no user {name}{advice}").into()
}

impl Facts {
    pub(super) async fn read(context: &Context, name: &str, change: Change) -> Result<Facts, Failure> {
        check_user_name(name)?;
        let list = context.for_warning(read_list(context)).await?;
        Facts::with_list(context, name, change, list).await
    }

    pub(super) async fn with_list(
        context: &Context,
        name: &str,
        change: Change,
        list: Option<AccessList>,
    ) -> Result<Facts, Failure> {
        let request = wire::ChangeUserRequest { name: name.to_owned(), change: Some(change) };
        let refusal = context.for_preview(leader_refusal(context, &request)).await?.flatten();
        Ok(Facts { request, list, refusal })
    }

    pub(super) fn account(&self) -> Option<&Account> {
        self.list.as_ref()?.get(&self.request.name)
    }

    pub(super) fn user(&self) -> Option<&wire::User> {
        self.account()?.user.as_ref()
    }

    /// Fails if the user does not exist. Passes if we could not read the access list, and leaves the check to the
    /// leader.
    pub(super) fn require_user(&self) -> Result<(), Failure> {
        match &self.list {
            Some(list) if self.user().is_none() => Err(no_user(list, &self.request.name)),
            Some(_) | None => Ok(()),
        }
    }

    /// Builds the plan and its preview, or fails if the leader has said that it would refuse the request.
    pub(super) fn plan(&self, prompt: String, after: &str) -> Result<(Plan, Preview), Failure> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.into());
        }
        let request = self.request.clone();
        if self.list.is_none() {
            return Ok((Plan { request, previewed: Condition::Always }, Preview::default()));
        }
        let now = self.account().map_or_else(|| "there is no such user".to_owned(), Account::summary);
        Ok((Plan { request, previewed: Condition::Unchanged(self.user().cloned()) }, Preview::new(prompt, now, after)))
    }
}

/// Returns why the leader would refuse a request.
async fn leader_refusal(context: &Context, request: &wire::ChangeUserRequest) -> Result<Option<String>, Failure> {
    match context.target()?.interactive_client()?.check_user_change(request.clone(), CALL_TIMEOUT).await {
        Ok(()) => Ok(None),
        Err(refusal @ ClientError::Refused { .. }) => Ok(Some(refusal.to_string())),
        Err(error) => Err(error.into()),
    }
}

#[derive(Serialize)]
struct Changed<'a> {
    user: &'a str,
    index: u64,
}

impl Plan {
    /// Changes the user's rights, and reports what the cluster has stored.
    pub(super) async fn change_rights(self, context: &Context) -> Result<Outcome, Failure> {
        let name = self.request.name.clone();
        if context.is_confirmed() {
            let current = async { Ok(read_list(context).await?.user(&name).cloned()) };
            self.previewed.check(&format!("user {name}"), current).await?;
        }
        let typed = match &self.request.change {
            Some(Change::Set(grant)) => grant.clone(),
            _ => wire::Grant::default(),
        };
        let reply = self.send(context).await?;
        let stored = match read_list(context).await {
            Ok(list) => describe_stored(list.get(&name), &typed),
            // The change is committed, so the command must not fail.
            Err(why) => format!("is changed, but could not be read back: {}", why.message()),
        };
        Ok(Outcome::new(&Changed { user: &name, index: reply.index }, plain(&format!("user {name} {stored}"))))
    }

    pub(super) async fn send(self, context: &Context) -> Result<wire::ChangeUserReply, Failure> {
        let target = context.target()?;
        let reply = target.interactive_client()?.change_user(self.request, CALL_TIMEOUT).await?;
        // Warn about nodes that may still apply the old rights. A new token takes no rights away, so it needs no
        // warning.
        if !reply.unconfirmed_nodes.is_empty() && reply.created.is_none() {
            let nodes = plain(&reply.unconfirmed_nodes.join(", "));
            target
                .caller
                .notify(&format!("not confirmed by {nodes}: the old rights apply there until it hears the leader"));
        }
        Ok(reply)
    }
}

/// Describes the account as it is stored after a change. `typed` is the grant that was given on the command line.
fn describe_stored(account: Option<&Account>, typed: &wire::Grant) -> String {
    let Some(account) = account else { return "is removed".to_owned() };
    match &account.user {
        Some(user) if user.disabled => "is disabled".to_owned(),
        Some(user) => {
            let grant = in_typed_order(user.grant.clone().unwrap_or_default(), typed);
            format!("has the {}", describe_grant(&grant))
        }
        None if account.is_removed => "is removed, and its certificates are refused".to_owned(),
        None => format!("is removed, but still has {}; `user disable` refuses them", account.summary()),
    }
}

/// Restores the order in which the user typed the lists. The cluster sorts them, but scripts expect the original order
/// in the reply.
fn in_typed_order(mut stored: wire::Grant, typed: &wire::Grant) -> wire::Grant {
    let lists = [
        (&mut stored.roles, &typed.roles),
        (&mut stored.queues, &typed.queues),
        (&mut stored.key_prefixes, &typed.key_prefixes),
    ];
    for (list, order) in lists {
        list.sort_by_key(|item| order.iter().position(|named| named == item));
    }
    stored
}
