// Package kafkatopic holds what a Kafka worker's startup check shares with the operator's tools.
package kafkatopic
