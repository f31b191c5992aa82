package sentinel

// AlertFailing is the token by which users' alerts find a log line about failing operations, so it must never change.
const AlertFailing = "ClaimonceOperationsFailing"
