package engine

// An Opaque hides a value from this package inside a public type. It is embedded, under an unexported name, in
// reconcile.Reconciler and in dedupe's Client, Operation, Recovery and ResultStorage.
//
// Packages such as consumer need the engine behind a user's dedupe.Client, but a getter would make the engine part of
// the public API. An Opaque has no exported fields or methods, so applications see only what package dedupe adds. Other
// claimonce packages unwrap the value with [FromClient] and similar functions, and wrap it with [WrapOpaque].
type Opaque[T any] struct{ value T }

func (o Opaque[T]) get() T       { return o.value }
func (o *Opaque[T]) set(value T) { o.value = value }

// An opaqueWrapper is a type that embeds an Opaque[T], or a pointer to such a type.
type opaqueWrapper[T any] interface {
	comparable
	get() T
}

// WrapOpaque wraps value in a new instance of a public type, as in WrapOpaque[dedupe.Client](eng).
func WrapOpaque[Public, T any, P interface {
	*Public
	set(value T)
}](value T) *Public {
	public := new(Public)
	P(public).set(value)
	return public
}

// FromClient returns the engine behind a *dedupe.Client, or nil if the client is nil.
func FromClient[F opaqueWrapper[*Engine]](client F) *Engine { return unwrapOpaque[*Engine](client) }

// OperationOf returns the operation behind a *dedupe.Operation, or nil if op is nil.
func OperationOf[F opaqueWrapper[*Operation]](op F) *Operation { return unwrapOpaque[*Operation](op) }

// RecoveryPolicyOf returns the policy behind a dedupe.Recovery.
func RecoveryPolicyOf[F opaqueWrapper[RecoveryPolicy]](recovery F) RecoveryPolicy {
	return unwrapOpaque[RecoveryPolicy](recovery)
}

// ResultStorageOf returns the storage behind a *dedupe.ResultStorage, or nil if the argument is nil.
func ResultStorageOf[F opaqueWrapper[ResultStorage]](storage F) ResultStorage {
	return unwrapOpaque[ResultStorage](storage)
}

// HooksOf returns the hooks behind a *reconcile.Reconciler.
func HooksOf[F opaqueWrapper[ReconcilerHooks]](reconciler F) ReconcilerHooks {
	return unwrapOpaque[ReconcilerHooks](reconciler)
}

func unwrapOpaque[T any, F opaqueWrapper[T]](opaque F) (value T) {
	var zero F
	if opaque == zero {
		return value
	}
	return opaque.get()
}
