package engine

// AtLeastOnceName is the [RecoveryPolicy].Name of dedupe.AtLeastOnce. It is part of the stored format, because nothing
// else in a completed record tells that strategy from SameKey.
const AtLeastOnceName = "AtLeastOnce"
