mod choose;
mod crash;
mod failover;
mod golden;
mod moving;
mod script;
mod world;
