# The HTTP edge and the console under chi, echo and gin.
# shellcheck shell=bash

step_routers() {
  # -mod=mod lets this module's go.mod follow the root's. The tag leaves out a codec of gin's that is slow to build.
  GOWORK=off check "other people's routers" go -C proof/routers test -mod=mod -tags nomsgpack ./...
}
