//! Programs that were written with the library of a release still compile and run. Never change them: if one does not
//! compile, see "Extend a released type" in `CONTRIBUTING.md`.

#[rustfmt::skip]
#[path = "../../releases/0b31eeeb-library.rs"]
mod release_0b31eeeb;

#[rustfmt::skip]
#[path = "../../releases/c26d4490-library.rs"]
mod release_c26d4490;

#[rustfmt::skip]
#[path = "../../releases/52cc872c-library.rs"]
mod release_52cc872c;

mod release_9ed32c6 {
    include!("../../releases/9ed32c6-program.rs");

    #[test]
    fn program_runs() {
        main();
    }
}

#[test]
fn old_and_new_names_are_the_same_types() {
    use std::any::TypeId;
    assert_eq!(TypeId::of::<holdfast::storage::Sealed>(), TypeId::of::<holdfast::storage::EncryptedValue>());
    assert_eq!(TypeId::of::<holdfast::lease::claims::Claims>(), TypeId::of::<holdfast::lease::locks::LeaseLocks>());
}

/// The generated programs use neither macros nor the inner crates.
mod rows_and_crates_of_0b31eeeb {
    use holdfast::backend::endpoint::{Serve, argument, serve};
    use holdfast::backend::token_params::with_token_fields;
    use holdfast::backend::{Call, Effect};
    use holdfast::logical::route::{Field, FieldKind, joined};
    use holdfast::logical::{Error, Result};
    #[allow(unused_imports, reason = "the paths only have to exist")]
    use {
        holdfast_backend::backend::Backend, holdfast_config::config::Config, holdfast_core::core::jobs,
        holdfast_engines::engines::pki, holdfast_http::http::Server, holdfast_kv::engines::kv2,
        holdfast_logins::auth::approle, holdfast_node::node::Node, holdfast_node::node::seal::unseal,
        holdfast_outbound::outbound::Http, holdfast_raft::raft::Raft,
    };

    async fn endpoint(_: Call<'_>, _: &str, _: Option<&str>, _: &[&str], _: u8) -> Result<Effect> {
        Err(Error::Unsupported)
    }

    const _: Serve = serve!(endpoint, 0, [1], .., (7));

    #[test]
    fn lists_of_fields_keep_their_order() {
        const NAME: Field = Field::new("name", FieldKind::Text, "A name.");
        const ALL: &[Field] = joined![with_token_fields![NAME], &[NAME]];
        assert_eq!([0, 1, 12].map(|at| ALL[at].name), ["name", "token_bound_cidrs", "name"]);
        let variable = NAME;
        let fields: &[Field; 12] = with_token_fields![variable];
        assert_eq!(fields[11].name, "alias_metadata");
    }

    #[test]
    fn short_arguments_keep_their_meaning() {
        let params = ["a", "b"];
        let arguments = (argument!(params, 1), argument!(params, [2]), argument!(params, ..), argument!(params, (1)));
        assert_eq!(arguments, ("b", None, &params, 1));
    }
}
