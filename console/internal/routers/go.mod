module github.com/claimonce/claimonce/console/internal/routers

go 1.26.0

replace github.com/claimonce/claimonce => ../../..
