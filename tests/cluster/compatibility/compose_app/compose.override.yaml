services:
  web:
    environment:
      SHOP_STAGE: override
