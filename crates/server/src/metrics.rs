//! The macro with which each program declares its metrics.

/// Declares a struct of metrics, with `Default` and a method `register`, which adds the metrics to a Prometheus
/// registry.
///
/// A metric has `#[metric("name", "help")]`, and may have a variant of `Unit` as a third argument. Other fields are not
/// registered. `#[default(value)]` gives the value of a type that has no default.
#[macro_export]
macro_rules! metrics {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $type:ident {$(
            $(#[doc = $doc:literal])*
            $(#[metric($name:literal, $help:literal $(, $unit:ident)?)])?
            $(#[default($default:expr)])?
            $field_visibility:vis $field:ident: $field_type:ty,
        )*}
    ) => {
        $(#[$attribute])*
        $visibility struct $type {
            $($(#[doc = concat!($help, ".")])? $(#[doc = $doc])* $field_visibility $field: $field_type,)*
        }

        impl Default for $type {
            fn default() -> Self {
                Self { $($field: $crate::metrics!(@default $($default)?),)* }
            }
        }

        impl $type {
            pub(crate) fn register(&self, registry: &mut prometheus_client::registry::Registry) {
                $($($crate::metrics!(@register registry, self.$field, $name, $help $(, $unit)?);)?)*
            }
        }
    };
    (@default) => { Default::default() };
    (@default $value:expr) => { $value };
    (@register $registry:ident, $metric:expr, $name:literal, $help:literal) => {
        $registry.register($name, $help, $metric.clone())
    };
    (@register $registry:ident, $metric:expr, $name:literal, $help:literal, $unit:ident) => {
        $registry.register_with_unit($name, $help, prometheus_client::registry::Unit::$unit, $metric.clone())
    };
}
