package audit

type Timing = batchSettings

var NewTimed = newTrail
