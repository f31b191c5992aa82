package routers_test

import (
	"math"
	"net/http"
	"testing"

	"github.com/labstack/echo/v5"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
)

func onceEcho(m *idemhttp.Middleware, operation string, recovery dedupe.Recovery, h echo.HandlerFunc) echo.HandlerFunc {
	return func(c *echo.Context) error {
		defer c.SetRequest(c.Request())
		defer c.SetResponse(c.Response())
		m.Once(operation, recovery, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.SetRequest(r)
			c.SetResponse(echo.NewResponse(w, c.Logger()))
			if err := h(c); err != nil {
				c.Echo().HTTPErrorHandler(c, err)
			}
		})).ServeHTTP(c.Response(), c.Request())
		return nil
	}
}

func TestMiddlewareUnderEcho(t *testing.T) {
	t.Parallel()
	testRecipe(t, func(m *idemhttp.Middleware, charge func(*http.Request)) http.Handler {
		pay := func(c *echo.Context) error {
			charge(c.Request())
			switch c.Param("order") {
			case "paid":
				return c.JSON(http.StatusCreated, map[string]string{"id": "ch_1"})
			case "empty":
				return c.NoContent(http.StatusNoContent)
			case "bare":
				return c.NoContent(http.StatusOK)
			case "declined":
				return echo.NewHTTPError(http.StatusPaymentRequired, "declined")
			case "failed":
				return echo.ErrBadGateway
			case "unencodable":
				return c.JSON(http.StatusCreated, math.NaN())
			case "panic":
				panic("bug")
			}
			return nil
		}
		router := echo.New()
		router.POST("/payments/:order", onceEcho(m, "pay", dedupe.AtMostOnce(), pay))
		return router
	})
}
