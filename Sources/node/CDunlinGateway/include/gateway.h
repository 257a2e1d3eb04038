#pragma once

const char *_Nonnull dunlin_keepalived_sample(void);
const char *_Nonnull dunlin_keepalived_drop_in(void);
