package adaptertest

// A Promise is one guarantee of [queue.Source].
type Promise struct {
	Name     string // short and stable; the key in [Rig.Known]
	Sentence string // the guarantee in words

	check func(t *probe)
}

// Promises lists all promises in the order of checking. The source's traits and the [Rig] decide which ones apply.
func Promises() []Promise {
	var all []Promise
	for _, part := range [][]Promise{
		abilities(), // first, because they take longest on real time
		contents(), sizes(), identity(), receiving(), hiding(), settling(),
		givingUp(), losing(), crashing(), closing(), stopping(),
		groups(), deadLetters(),
	} {
		all = append(all, part...)
	}
	return all
}
