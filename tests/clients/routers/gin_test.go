package routers_test

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
)

func onceGin(
	router *gin.Engine, m *idemhttp.Middleware, operation string, recovery dedupe.Recovery, h gin.HandlerFunc,
) gin.HandlerFunc {
	return func(c *gin.Context) {
		writer, request := c.Writer, c.Request
		defer func() { c.Writer, c.Request = writer, request }()
		m.Once(operation, recovery, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			inner := &ginWriter{ResponseWriter: gin.CreateTestContextOnly(w, router).Writer} // gin has no other API.
			c.Writer, c.Request = inner, r
			if h(c); len(c.Errors) == 0 && inner.hasStatus {
				inner.WriteHeaderNow() // Flush the status, which gin buffers until a body is written.
			}
		})).ServeHTTP(writer, request)
	}
}

// A ginWriter distinguishes an explicit c.Status(200) from a handler that wrote no response.
type ginWriter struct {
	gin.ResponseWriter

	hasStatus bool
}

func (w *ginWriter) WriteHeader(status int) {
	w.hasStatus = true
	w.ResponseWriter.WriteHeader(status)
}

func TestMiddlewareUnderGin(t *testing.T) {
	t.Parallel()
	testRecipe(t, func(m *idemhttp.Middleware, charge func(*http.Request)) http.Handler {
		pay := func(c *gin.Context) {
			charge(c.Request)
			switch c.Param("order") {
			case "paid":
				c.JSON(http.StatusCreated, gin.H{"id": "ch_1"})
			case "empty":
				c.Status(http.StatusNoContent)
			case "bare":
				c.Status(http.StatusOK)
			case "declined":
				c.AbortWithStatusJSON(http.StatusPaymentRequired, gin.H{"error": "declined"})
			case "failed":
				_ = c.AbortWithError(http.StatusBadGateway, errors.New("the bank is down"))
			case "no-response":
				_ = c.Error(errors.New("the bank is down"))
			case "unencodable":
				c.JSON(http.StatusCreated, math.NaN())
			case "panic":
				panic("bug")
			}
		}
		router := gin.New()
		router.POST("/payments/:order", onceGin(router, m, "pay", dedupe.AtMostOnce(), pay))
		return router
	})
}

// Gin's Recovery middleware swallows the panic that idemhttp uses to abort a response.
func TestGinStreamEndsCleanlyOnlyIfItIsRecorded(t *testing.T) {
	t.Parallel()
	router := gin.New()
	router.Use(gin.RecoveryWithWriter(io.Discard))
	router.POST("/:order", onceGin(router, newMiddleware(t), "pay", dedupe.AtMostOnce(), func(c *gin.Context) {
		c.Stream(func(io.Writer) bool {
			c.SSEvent("done", "paid")
			return false
		})
		if c.Param("order") == "panic" {
			panic("bug")
		}
	}))
	for _, http2 := range []bool{false, true} {
		server := httptest.NewUnstartedServer(router)
		server.EnableHTTP2 = http2
		server.StartTLS()
		t.Cleanup(server.Close)
		for order, wantClean := range map[string]bool{"paid": true, "panic": false} {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/"+order, nil)
			req.Header.Set("Idempotency-Key", fmt.Sprint(order, http2))
			var text []byte
			resp, err := server.Client().Do(req)
			if err == nil {
				text, err = io.ReadAll(resp.Body)
				_ = resp.Body.Close()
			}
			if (err == nil) != wantClean || wantClean && string(text) != "event:done\ndata:paid\n\n" {
				t.Errorf("%s, HTTP/2 %t: got %q and %v, want clean EOF: %t", order, http2, text, err, wantClean)
			}
		}
	}
}
