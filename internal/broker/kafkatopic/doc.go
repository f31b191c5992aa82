// Package kafkatopic contains the topic inspection code shared by the Kafka worker's startup check and operator tools.
package kafkatopic
