//! The model of all auth methods. A role admits one of two users and grants one of three policies, and one write changes
//! both. So a login must pass the restrictions of the same version of the role whose policy it gets.

use serde_json::json;

use super::kinds::{LONG, PlanParams, RequestPlan};
use super::login_methods::{self, ADMITTED, LoginMethod, LoginParams, POLICY, REVOKED, RenewalRule, SESSION};
use super::request::{Request, delete, enable_auth, last_number_in, post};
use crate::history::model::{Cells, require};

pub(super) fn plan_local_login(params: &PlanParams) -> RequestPlan {
    plan_login(params, login_methods::LOCAL[params.variant], false)
}

pub(super) fn plan_provider_login(params: &PlanParams) -> RequestPlan {
    plan_login(params, login_methods::WITH_PROVIDER[params.variant], false)
}

/// The first user leaves the provider after a login, and can neither log in again nor renew the token.
pub(super) fn plan_departed_user(params: &PlanParams) -> RequestPlan {
    plan_login(params, login_methods::RECHECKING[params.variant], true)
}

fn plan_login(params: &PlanParams, describe: fn(&LoginParams<'_>) -> LoginMethod, has_departed: bool) -> RequestPlan {
    let first = LoginParams { plan: params, user: 0, policy: 1 };
    let drawn = LoginParams { plan: params, user: (params.serial % 2) as usize, policy: 1 + params.serial / 2 % 3 };
    let (initial, method) = (describe(&first), describe(&drawn));
    let (refusal, rule, has_groups) = (method.refusal, method.renewal, method.has_groups);
    let is_admitted = move |cells: &Cells<'_>, user: u64| {
        cells.last_value(ADMITTED) == user && cells.last_value(REVOKED) == 0 && !(has_departed && user == 1)
    };
    let log_in = |request: &Request, user: u64| {
        let request = request.clone().with_token("").check_with(move |answer| {
            let policies = &answer.body["auth"]["token_policies"];
            // A token also has `default`, and the policy of the user's group.
            let is_complete = policies.as_array().is_some_and(|all| all.len() == 2 + usize::from(has_groups));
            if is_complete && answer.body["auth"]["lease_duration"] == LONG.as_secs() {
                last_number_in(policies)
            } else {
                0
            }
        });
        request.with_model(move |cells| {
            require(cells.has_value(SESSION) && cells.has_value(ADMITTED), 400)?;
            require(is_admitted(cells, user), refusal)?;
            cells.expect_value(cells.last_value(POLICY))
        })
    };
    let logins = [log_in(&initial.login, 1), log_in(&describe(&LoginParams { user: 1, ..first }).login, 2)];
    let renew = post("auth/token/renew", json!({ "token": "<token>" })).with_protocol(initial.login.protocol);
    let renew = renew.with_model(move |cells| match rule {
        RenewalRule::RoleExists => cells.require_cell(ADMITTED, 400),
        RenewalRule::RoleKeepsPolicies => require(cells.last_value(POLICY) == 1, 400),
        RenewalRule::UserAdmitted => require(is_admitted(cells, 1), 400),
        RenewalRule::SamePolicies => require(is_admitted(cells, 1) && cells.last_value(POLICY) == 1, 400),
    });
    let (first_write, write) = (write_role(&first, &initial), write_role(&drawn, &method));

    let mut set_up = vec![enable_auth(&params.name, method.kind).sets_cell(SESSION, 1)];
    set_up.extend(initial.configuration);
    if has_departed {
        // The loss of a group's policy would be a second reason to refuse the renewal, and hide the first.
        set_up.retain(|request| !request.path.ends_with("/staff"));
    }
    set_up.push(first_write);
    set_up.extend(initial.begin_session);
    let first_login = initial.login.with_token("").capture("token", "/auth/client_token");
    let first_login = first_login.with_model(|cells| cells.require_cell(SESSION, 400));
    set_up.push(Request { departing_user: has_departed.then(|| first.user_name()), ..first_login });

    if has_departed {
        // A change of the role would be a second reason for the refusals, and hide the first.
        let probes = vec![renew, logins[0].clone()];
        return RequestPlan { set_up, actions: probes.clone(), probes, ..RequestPlan::default() };
    }
    let mut actions = vec![write.clone(), write.clone(), write];
    actions.extend(logins.clone());
    let deletes_role = method.can_delete_role && params.part.is_multiple_of(3);
    actions.extend(deletes_role.then(|| delete(drawn.path(method.role_path)).sets_cell(ADMITTED, 0)));
    actions.extend(method.other_actions);
    let invalid = method
        .invalid_login
        .with_token("")
        .with_model(move |cells| Err(if cells.has_value(ADMITTED) { refusal } else { 400 }));
    let mut probes = vec![renew, invalid];
    probes.extend(logins.clone());
    probes.extend(logins);
    RequestPlan { set_up, actions, probes, ..RequestPlan::default() }
}

fn write_role(params: &LoginParams<'_>, method: &LoginMethod) -> Request {
    let (mut role, user, policy) = (method.role.clone(), params.user_value(), params.policy);
    role["token_policies"] = params.policy_name().into();
    role["token_max_ttl"] = LONG.as_secs().into();
    post(params.path(method.role_path), role).with_effect(move |cells| {
        cells.set(ADMITTED, user);
        cells.set(POLICY, policy);
    })
}
