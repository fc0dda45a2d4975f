mod choose;
mod crash;
mod failover;
mod golden;
mod script;
mod world;
