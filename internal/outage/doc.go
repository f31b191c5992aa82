// Package outage notices that a provider or its search is failing, and delays payments while that lasts.
package outage
