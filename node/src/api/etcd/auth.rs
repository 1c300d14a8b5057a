//! etcd's Auth service, which manages users and roles. The rules are implemented in `raftdeck_keys::Auth`.

use raftdeck_keys::{Access, Auth, AuthChange, Op, Refusal, Span};
use raftdeck_platform::clock::wall_ms;
use raftdeck_shared::etcd::etcdserverpb::{self as pb, auth_server, permission::Type};
use tonic::{Request, Response, Status};

use super::{errors::refused, store::Store};
use crate::access::Caller;

type Answer<T = pb::AuthResponse> = Result<Response<T>, Status>;

impl Store {
    /// Applies the requested change and records it in the audit log.
    async fn change<T>(&self, request: Request<T>, change: impl FnOnce(T) -> AuthChange) -> Answer {
        let store = self.enter(&request).await?;
        let change = change(request.into_inner());
        let reply = store.run(Op::Auth(change)).await;
        Ok(Response::new(pb::AuthResponse { header: self.header(reply?.revision) }))
    }

    /// Returns the current users and roles. The sender must be root, unless it is asking about its own user or role.
    /// `is_own` decides that from the sender's name.
    async fn read<T>(&self, request: &Request<T>, is_own: impl FnOnce(&Auth, &str) -> bool) -> Result<Auth, Status> {
        self.catch_up().await?;
        let store = self.enter(request).await?;
        let auth = self.handle().key_auth().clone();
        if !store.sender.name().is_some_and(|name| is_own(&auth, name)) {
            store.check(|rights| rights.check_root())?;
        }
        Ok(auth)
    }
}

#[tonic::async_trait]
impl auth_server::Auth for Store {
    async fn auth_enable(&self, request: Request<pb::AuthRequest>) -> Answer {
        self.change(request, |_| AuthChange::Enable).await
    }

    async fn auth_disable(&self, request: Request<pb::AuthRequest>) -> Answer {
        self.change(request, |_| AuthChange::Disable).await
    }

    async fn auth_status(&self, request: Request<pb::AuthRequest>) -> Answer<pb::AuthStatusResponse> {
        let Auth { is_enabled: enabled, revision: auth_revision, .. } = self.read(&request, |_, _| false).await?;
        Ok(Response::new(pb::AuthStatusResponse { header: self.header(self.revision()), enabled, auth_revision }))
    }

    async fn authenticate(&self, request: Request<pb::AuthPasswordRequest>) -> Answer<pb::AuthenticateResponse> {
        let caller = Caller::from_request(&request);
        let pb::AuthPasswordRequest { name, password } = request.into_inner();
        self.catch_up().await?;
        // If group 1's authentication guards this group, the user logs in against group 1's users.
        let group = self.guarding_group().unwrap_or(self.handle());
        if !group.key_auth().is_enabled {
            return Err(refused(Refusal::AuthNotEnabled));
        }
        let stored = group.key_auth().users.get(&name).and_then(|user| user.password);
        let token = self.logins.log_in(&name, password, stored, wall_ms).await?;
        let Some(token) = token else {
            // Do not log an unknown name, which might be a password typed in the wrong field.
            let user = if stored.is_some() { format!("{name:?}") } else { "that is unknown or has none".into() };
            self.refusals.log(caller.address, &format!("wrong password for an etcd user {user}"));
            return Err(refused(Refusal::WrongPassword));
        };
        Ok(Response::new(pb::AuthenticateResponse { header: self.header(self.revision()), token }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> Answer {
        self.enter_as_root(&request).await?; // Check permissions first, since hashing is expensive.
        let pb::AuthUserAddRequest { password, options, .. } = request.get_ref();
        let has_password = !password.is_empty() && !options.is_some_and(|options| options.no_password);
        let password = if has_password { Some(self.logins.hash(password.clone()).await?) } else { None };
        self.change(request, |add| AuthChange::AddUser { user: add.name, password }).await
    }

    async fn user_get(&self, request: Request<pb::AuthNameRequest>) -> Answer<pb::AuthRolesResponse> {
        let name = &request.get_ref().name;
        let user = self.read(&request, |_, sender| sender == name).await?.users.remove(name);
        let roles = Vec::from_iter(user.ok_or_else(|| refused(Refusal::NoUser))?.roles);
        Ok(Response::new(pb::AuthRolesResponse { header: self.header(self.revision()), roles }))
    }

    async fn user_list(&self, request: Request<pb::AuthRequest>) -> Answer<pb::AuthUsersResponse> {
        let users = self.read(&request, |_, _| false).await?.users.into_keys().collect();
        Ok(Response::new(pb::AuthUsersResponse { header: self.header(self.revision()), users }))
    }

    async fn user_delete(&self, request: Request<pb::AuthNameRequest>) -> Answer {
        self.change(request, |user| AuthChange::DeleteUser { user: user.name }).await
    }

    async fn user_change_password(&self, request: Request<pb::AuthPasswordRequest>) -> Answer {
        self.enter_as_root(&request).await?;
        if request.get_ref().password.is_empty() {
            return Err(Status::invalid_argument("expected a password, got an empty one"));
        }
        let password = self.logins.hash(request.get_ref().password.clone()).await?;
        self.change(request, |user| AuthChange::SetPassword { user: user.name, password }).await
    }

    async fn user_grant_role(&self, request: Request<pb::AuthUserGrantRoleRequest>) -> Answer {
        self.change(request, |grant| AuthChange::GrantRole { user: grant.user, role: grant.role }).await
    }

    async fn user_revoke_role(&self, request: Request<pb::AuthUserRevokeRoleRequest>) -> Answer {
        self.change(request, |revoke| AuthChange::RevokeRole { user: revoke.name, role: revoke.role }).await
    }

    async fn role_add(&self, request: Request<pb::AuthNameRequest>) -> Answer {
        self.change(request, |role| AuthChange::AddRole { role: role.name }).await
    }

    async fn role_get(&self, request: Request<pb::AuthRoleRequest>) -> Answer<pb::AuthRoleGetResponse> {
        let name = &request.get_ref().role;
        let has_role = |auth: &Auth, sender: &str| auth.users.get(sender).is_some_and(|user| user.roles.contains(name));
        let role = self.read(&request, has_role).await?.roles.remove(name).ok_or_else(|| refused(Refusal::NoRole))?;
        let permissions = role.into_iter().map(|(span, access)| {
            let kind = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            pb::Permission { perm_type: kind.into(), key: span.key, range_end: span.end }
        });
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(self.revision()), perm: permissions.collect() }))
    }

    async fn role_list(&self, request: Request<pb::AuthRequest>) -> Answer<pb::AuthRolesResponse> {
        let roles = self.read(&request, |_, _| false).await?.roles.into_keys().collect();
        Ok(Response::new(pb::AuthRolesResponse { header: self.header(self.revision()), roles }))
    }

    async fn role_delete(&self, request: Request<pb::AuthRoleRequest>) -> Answer {
        self.change(request, |delete| AuthChange::DeleteRole { role: delete.role }).await
    }

    async fn role_grant_permission(&self, request: Request<pb::AuthRoleGrantPermissionRequest>) -> Answer {
        let permission = request.get_ref().perm.clone().ok_or_else(|| refused(Refusal::NoPermissionGiven))?;
        let access = match Type::try_from(permission.perm_type).map_err(|_| refused(Refusal::NoPermissionGiven))? {
            Type::Read => Access::Read,
            Type::Write => Access::Write,
            Type::Readwrite => Access::ReadWrite,
        };
        let span = Span { key: permission.key, end: permission.range_end };
        // A range that does not contain its own first key is empty, and thus invalid.
        if span.key.is_empty() || !span.contains(&span.key) {
            self.enter_as_root(&request).await?;
            return Err(refused(Refusal::RootIsNeeded)); // etcd returns the same error for an invalid range.
        }
        self.change(request, |grant| AuthChange::GrantPermission { role: grant.name, span, access }).await
    }

    async fn role_revoke_permission(&self, request: Request<pb::AuthRoleRevokePermissionRequest>) -> Answer {
        let revoke = |pb::AuthRoleRevokePermissionRequest { role, key, range_end }| AuthChange::RevokePermission {
            role,
            span: Span { key, end: range_end },
        };
        self.change(request, revoke).await
    }
}
