// Package routers_test mounts the HTTP middleware and the console in third-party routers. It is outside the main module
// so that users do not depend on those routers.
package routers_test

import (
	"net/http"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
)

const prefix = "/admin/claimonce"

func TestConsoleUnderGin(t *testing.T) {
	t.Parallel()
	consoletest.RunSmokeTest(t, prefix, func(pages http.Handler) http.Handler {
		router := gin.New()
		router.Any(prefix+"/*page", gin.WrapH(http.StripPrefix(prefix, pages)))
		return router
	})
}

func TestConsoleUnderChi(t *testing.T) {
	t.Parallel()
	consoletest.RunSmokeTest(t, prefix, func(pages http.Handler) http.Handler {
		router := chi.NewRouter()
		router.Mount(prefix, http.StripPrefix(prefix, pages))
		return router
	})
}
