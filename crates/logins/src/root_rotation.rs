//! Connects an auth method to [`root_key`], which replaces the method's own key at a cloud.

use serde_json::Value;

use holdfast_backend::logical::Result;
use holdfast_backend::rotation::root_key::{self, RootKey};
use holdfast_backend::{ExternalContext, ExternalResult, MountTxn, RecordWrite};

/// The settings of an auth method that has `rotate-root`.
pub(crate) trait RootKeyConfig: RootKey + Sized + 'static {
    /// The field in which `rotate-root` returns the id of the new key; `None` for an empty response.
    const ID_FIELD: Option<&'static str>;

    fn load(txn: &mut dyn MountTxn) -> impl Future<Output = Result<Self>> + Send;
}

/// Implements the methods of `Backend` that a rotation needs, except `ask`, for a [`RootKeyConfig`].
macro_rules! backend_methods {
    ($config:ty) => {
        fn act<'a>(
            &'a self,
            intent: &'a Value,
            outside: ExternalContext<'a>,
        ) -> BoxFuture<'a, Result<holdfast_backend::ExternalResult>> {
            Box::pin($crate::root_rotation::create_key::<$config>(intent, outside))
        }

        fn undo<'a>(
            &'a self,
            intent: &'a Value,
            outside: ExternalContext<'a>,
        ) -> BoxFuture<'a, Result<Vec<holdfast_backend::RecordWrite>>> {
            Box::pin($crate::root_rotation::delete_unused_key::<$config>(intent, outside))
        }

        fn due<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Vec<holdfast_backend::ExternalIntent>>> {
            Box::pin(holdfast_backend::rotation::root_key::begin_due_deletion(call))
        }

        fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
            Box::pin(holdfast_backend::rotation::root_key::is_idle(call))
        }

        fn rotates_by_schedule(&self) -> bool {
            true
        }

        fn waits_for_secondaries(&self) -> bool {
            true
        }

        fn tick_every(&self) -> std::time::Duration {
            std::time::Duration::from_secs(5)
        }
    };
}
pub(crate) use backend_methods;

pub(crate) async fn list_key_ids<C: RootKeyConfig>(outside: ExternalContext<'_>) -> Result<Value> {
    let config = C::load(outside.data).await?;
    root_key::list_key_ids(&config, outside).await
}

pub(crate) async fn create_key<C: RootKeyConfig>(
    intent: &Value,
    outside: ExternalContext<'_>,
) -> Result<ExternalResult> {
    let config = C::load(outside.data).await.map(|config| Box::new(config) as Box<dyn RootKey>);
    let result = root_key::create_key(intent, config, outside).await?;
    let id = result.data.and_then(|mut data| data.remove("access_key"));
    let data = C::ID_FIELD.zip(id).map(|(field, id)| [(field.to_string(), id)].into_iter().collect());
    Ok(ExternalResult { data, ..result })
}

pub(crate) async fn delete_unused_key<C: RootKeyConfig>(
    intent: &Value,
    outside: ExternalContext<'_>,
) -> Result<Vec<RecordWrite>> {
    let config = C::load(outside.data).await?;
    root_key::delete_unused_key(intent, &config, outside).await
}
