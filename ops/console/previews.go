package console

import (
	"context"
	"crypto/rand"
	"net/url"
)

// Every preview is the response to a GET, because a browser cannot go back to the uncached response to a POST. A
// hundred selected keys would not fit in a URL, so a posted form is saved, and the preview's URL refers to it.

// A savedForm is a posted form that its user has yet to confirm.
type savedForm struct {
	user            string
	values          url.Values
	validationError string // why the user's confirmation was rejected, or "" if they have not confirmed yet
}

// Query parameters that make a list explain why the user was sent back to it.
const (
	backUnselected = "unselected"
	backExpired    = "expired"
	backReleased   = "released"
	backClosed     = "closed"
)

const textReleased = "Some of these dead letters were redriven or released."

// backNotice returns the explanation for a user who was sent back to a list, or "".
func (req authorizedRequest) backNotice() string {
	return map[string]string{
		backUnselected: "Select at least one row.",
		backExpired:    "That preview is no longer available. Select the rows again.",
		backReleased:   textReleased + " This is the current list.",
		backClosed:     "The proposal is closed.",
	}[req.form.Get("back")]
}

// backToList redirects to the list whose rows the form with the given path acts on.
func backToList(path, reason string) pageResponse {
	if path == pathRedrive {
		return pageResponse{redirectTo: "deadletters?back=" + reason}
	}
	return pageResponse{redirectTo: "./?back=" + reason}
}

// openPreview returns a handler that redirects to the preview of the posted rows.
func (c *Console) openPreview(path string) func(context.Context, authorizedRequest) (pageResponse, error) {
	return func(_ context.Context, req authorizedRequest) (pageResponse, error) {
		if !req.form.Has("item") {
			return backToList(path, backUnselected), nil
		}
		if _, err := req.selectedRowIDs(); err != nil {
			return pageResponse{}, err
		}
		return c.saveFormAndRedirect(req, path, ""), nil
	}
}

func (c *Console) saveFormAndRedirect(req authorizedRequest, path, validationError string) pageResponse {
	id := rand.Text()
	c.savedForms.put(id, savedForm{req.Name, req.form, validationError})
	return pageResponse{redirectTo: "preview-" + path + "?form=" + id}
}

// showPreview returns a handler that previews the saved form that the URL refers to, or else the rows that it names.
func (c *Console) showPreview(
	path string, plan func(context.Context, authorizedRequest) (actionConfirmationForm, error),
) func(context.Context, authorizedRequest) (pageResponse, error) {
	return func(ctx context.Context, req authorizedRequest) (pageResponse, error) {
		saved, ok := savedForm{user: req.Name, values: req.form}, true
		if req.form.Has("form") {
			saved, ok = c.savedForms.get(req.form.Get("form"))
		}
		if !ok || saved.user != req.Name {
			return backToList(path, backExpired), nil
		}
		f, err := plan(ctx, authorizedRequest{req.User, saved.values})
		if isReleased(err) {
			return backToList(path, backReleased), nil
		}
		f.ValidationError = saved.validationError
		if f.ValidationError == "" { // A URL must not be able to check a box on the operator's behalf.
			f.Verified = false
			f.GroupsAreSafe = false
		}
		return pageResponse{template: "confirm", Title: "Confirm", Data: &f}, err
	}
}
