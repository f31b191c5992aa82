package engine

// An Opaque hides one of this package's values inside a public type. The types Client, Operation, Recovery and
// ResultStorage of package dedupe each embed one, under a private name, and so does reconcile.Reconciler.
//
// Packages such as consumer need the engine behind a user's dedupe.Client, but a getter would make the engine public
// API. An Opaque has no exported field or method, so applications see only what package dedupe adds. The other packages
// of claimonce get the value with [FromClient] and its siblings, and go the other way with [WrapOpaque].
type Opaque[T any] struct{ value T }

func (o Opaque[T]) get() T       { return o.value }
func (o *Opaque[T]) set(value T) { o.value = value }

// An opaqueWrapper is a type that embeds an Opaque[T], or a pointer to such a type.
type opaqueWrapper[T any] interface {
	comparable
	get() T
}

// WrapOpaque puts a value behind a new public type, as in WrapOpaque[dedupe.Client](eng).
func WrapOpaque[Public, T any, P interface {
	*Public
	set(value T)
}](value T) *Public {
	public := new(Public)
	P(public).set(value)
	return public
}

// FromClient returns the engine behind a *dedupe.Client, or nil for nil.
func FromClient[F opaqueWrapper[*Engine]](eng F) *Engine { return unwrapOpaque[*Engine](eng) }

// OperationOf returns the operation behind a *dedupe.Operation, or nil for nil.
func OperationOf[F opaqueWrapper[*Operation]](op F) *Operation { return unwrapOpaque[*Operation](op) }

// RecoveryPolicyOf returns the policy behind a dedupe.Recovery.
func RecoveryPolicyOf[F opaqueWrapper[RecoveryPolicy]](recovery F) RecoveryPolicy {
	return unwrapOpaque[RecoveryPolicy](recovery)
}

// ResultStorageOf returns the storage behind a *dedupe.ResultStorage, or nil for nil.
func ResultStorageOf[F opaqueWrapper[ResultStorage]](storage F) ResultStorage {
	return unwrapOpaque[ResultStorage](storage)
}

// HooksOf returns the hooks behind a *reconcile.Reconciler.
func HooksOf[F opaqueWrapper[ReconcilerHooks]](reconciler F) ReconcilerHooks {
	return unwrapOpaque[ReconcilerHooks](reconciler)
}

func unwrapOpaque[T any, F opaqueWrapper[T]](opaque F) (value T) {
	var none F
	if opaque == none {
		return value
	}
	return opaque.get()
}
