package triage

// A ProgressStarter starts a progress meter for about total items. label says what is counted. The functions that it
// returns are never called concurrently, and one meter is finished before the next starts.
type ProgressStarter func(label string, total int64) (advance func(n int), finish func())

// ProgressRecordsRead is the label that a [Client] passes to its [ProgressStarter].
const ProgressRecordsRead = "records read"

func (c *Client) startProgress(label string, total int64) (advance func(n int), finish func()) {
	if c.Progress == nil {
		return func(int) {}, func() {}
	}
	return c.Progress(label, total)
}
