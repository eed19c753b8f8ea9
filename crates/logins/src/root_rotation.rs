//! Connects an auth method to `rotation::root_key`, which replaces the method's own key at a cloud.

/// Implements the methods of `Backend` that a rotation needs, except `ask`, for a `RootKey`.
macro_rules! backend_methods {
    ($config:ty) => {
        fn act<'a>(
            &'a self,
            intent: &'a Value,
            outside: ExternalContext<'a>,
        ) -> BoxFuture<'a, Result<holdfast_backend::ExternalResult>> {
            Box::pin(holdfast_backend::rotation::root_key::create_key::<$config>(intent, outside))
        }

        fn undo<'a>(
            &'a self,
            intent: &'a Value,
            outside: ExternalContext<'a>,
        ) -> BoxFuture<'a, Result<Vec<holdfast_backend::RecordWrite>>> {
            Box::pin(holdfast_backend::rotation::root_key::delete_unused_key::<$config>(intent, outside))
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
